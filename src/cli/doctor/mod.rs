//! `quorate doctor`: checks one node's host for configuration problems.
//!
//! `look` compares the server's settings with the table that the agent enforces, then checks
//! archiving, replication slots, disk space, clocks, certificates and autostart. Each check adds a
//! `Finding`, and the worst `Verdict` determines the exit code. `quorate adopt` reuses the
//! findings.
//!
//! It changes nothing. It must run on the host, as the agent's user.

mod ages;
pub(super) mod autostart;
mod capacity;
mod planes;
pub(super) mod replication_tls;

use std::collections::BTreeMap;
use std::path::Path;

use clap::Args;
use color_eyre::Result;
use quorate_agent::runtime::host_checks;
use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_engine::evidence::certificates::is_ending;
use quorate_engine::evidence::disk_space::{SEGMENT_BYTES, is_low_on_space};
use quorate_fencing::managed_server;
use quorate_health::NEARLY_FULL;
use quorate_model::Span;
use quorate_model::observation::DiskSpace;
use quorate_model::readiness::Slot;
use quorate_model::reason::NodeWarning;
use quorate_model::vitals::percent;
use quorate_os as os;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgclient::session::{Row, Session};
use quorate_pgclient::{overrides, sql};
use quorate_pgdata::conf::users_value;
use quorate_pgdata::programs::Programs;
use quorate_pgdata::settings::Kind;
use quorate_postgres::archive::Archive;
use quorate_postgres::rebuild::unreadable_files;
use quorate_postgres::replication::slots;
use quorate_wire::renewed::Renewable as _;
use quorate_wire::tls::{Credentials, TlsError};
use serde::Serialize;

use crate::Outcome;
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    agent: crate::host::AgentFile,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Right,
    /// The check could not be made from here.
    Unknown,
    /// A warning: it may cause trouble later, or a user's setting is overridden.
    Mind,
    /// An error: a safety guarantee is broken.
    Wrong,
}

impl Verdict {
    fn sign(self) -> &'static str {
        match self {
            Verdict::Right => "✓",
            Verdict::Unknown => "?",
            Verdict::Mind => "!",
            Verdict::Wrong => "✗",
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Finding {
    pub(super) about: &'static str,
    pub(super) name: String,
    /// For a setting, `fixed`, `moving` or `guarded`; otherwise empty.
    pub(super) kind: &'static str,
    pub(super) found: String,
    wanted: String,
    /// Where the value comes from: a file and line, or a description.
    source: String,
    pub(super) verdict: Verdict,
    /// Why it matters, and how to fix it.
    pub(super) advice: String,
}

impl Finding {
    fn new(about: &'static str, name: impl Into<String>, found: impl Into<String>) -> Self {
        Self {
            about,
            name: name.into(),
            kind: "",
            found: without_secrets(&found.into()),
            wanted: String::new(),
            source: String::new(),
            verdict: Verdict::Right,
            advice: String::new(),
        }
    }
    pub(super) fn but(mut self, verdict: Verdict, advice: impl Into<String>) -> Self {
        self.verdict = verdict;
        self.advice = advice.into();
        self
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    arguments.agent.with(|config| run_with(config, arguments))
}

fn run_with(config: AgentConfig, arguments: &Arguments) -> Result<Outcome> {
    let runtime = crate::runtime()?;
    let mut findings = runtime.block_on(inspect(&config));
    let mut planes = runtime.block_on(planes::check(&config));
    // Until this host's agent has run, the planes need not be installed either.
    if planes.verdict != Verdict::Right && !config.state_dir.join("agent.sqlite").exists() {
        planes.verdict = Verdict::Unknown;
    }
    findings.push(planes);
    let shortages = quorate_access::operators::shortages(&config.allowlist);
    findings.extend(shortages.iter().map(|shortage| {
        let why = format!("{shortage}; hint: add a user with `quorate pki issue --kind operator`");
        Finding::new("access", "operators", "too few").but(Verdict::Mind, why)
    }));
    let worst = findings.iter().map(|f| f.verdict).max().unwrap_or(Verdict::Right);
    match Format::or_default(arguments.output) {
        Format::Json => output::json(&findings),
        Format::Table => table(&findings),
    }
    Ok(match worst {
        Verdict::Right | Verdict::Unknown => Outcome::Done,
        Verdict::Mind => Outcome::Degraded,
        Verdict::Wrong => Outcome::Critical,
    })
}

/// Runs the checks of this host. An installation or an adoption may come before that of the planes.
pub(super) async fn inspect(config: &AgentConfig) -> Vec<Finding> {
    let mut findings = vec![];
    if let Some(postgres) = &config.postgres {
        database(config, postgres, &mut findings).await;
        unreadable(&postgres.data_dir, &mut findings);
        autostart::check_autostart(Path::new("/etc"), &postgres.data_dir, &mut findings);
        findings.extend(os::managers::of(&postgres.data_dir).map(|advice| {
            Finding::new("starters", "another manager", "may start this server")
                .but(Verdict::Wrong, advice)
        }));
    }
    findings.extend(config.redis.as_ref().map(redis));
    disk_usage(config, &mut findings);
    clocks(&mut findings);
    certificates(config, &mut findings);
    findings.extend(ages::of(config));
    if !managed_server::file(&config.state_dir).exists() {
        findings = findings.into_iter().map(adjust_for_unmanaged).collect();
    }
    findings
}

/// Whether the agent could start its Redis.
fn redis(config: &quorate_config::redis::RedisConfig) -> Finding {
    use quorate_redis::{find_program, login};
    match login(config).and_then(|_| find_program(config.program.as_deref())) {
        Ok(program) => Finding::new("redis", "server", program.display().to_string()),
        Err(why) => Finding::new("redis", "server", "cannot be started").but(Verdict::Wrong, why),
    }
}

/// Adjusts a finding for a server that no agent has started or adopted yet: settings that an agent
/// would enforce or maintain are only warnings there.
fn adjust_for_unmanaged(finding: Finding) -> Finding {
    let set_by_agent = [Kind::Fixed, Kind::Moving].iter().any(|kind| finding.kind == kind.word());
    if finding.name == "synchronous_standby_names" && finding.verdict == Verdict::Wrong {
        return finding.but(Verdict::Mind, "the agent will set this once it manages the server");
    }
    if set_by_agent && finding.verdict == Verdict::Wrong {
        return Finding { verdict: Verdict::Mind, ..finding };
    }
    if finding.kind != Kind::Moving.word()
        || finding.found.is_empty()
        || finding.verdict == Verdict::Unknown
    {
        return finding;
    }
    let advice = match finding.name.as_str() {
        "restore_command" => {
            "is kept: the agent runs it when no upstream server has the WAL any more"
        }
        _ => "the agent will replace this value once it manages the server",
    };
    finding.but(Verdict::Mind, advice)
}

/// The text for a value of `about`, `name` or `kind`, which JSON output keeps as it is.
fn label(value: &str) -> &str {
    match value {
        "fixed" => "enforced",
        "moving" => "managed",
        "guarded" => "monitored",
        "room" => "disk space",
        "starters" => "autostart",
        "consumers" => "logical consumers",
        "log" => "server log",
        "a second copy" => "space for a re-clone",
        "who else may start it" => "services that start PostgreSQL",
        other => other,
    }
}

pub(super) fn table(findings: &[Finding]) {
    // Each heading appears once, where its first finding is.
    let mut grouped: Vec<&Finding> = findings.iter().collect();
    grouped.sort_by_key(|finding| findings.iter().position(|first| first.about == finding.about));
    let mut about = "";
    for finding in grouped {
        if finding.about != about {
            about = finding.about;
            say!("{}", label(about));
        }
        let found = if finding.found.is_empty() { "(empty)" } else { &finding.found };
        let from = if finding.source.is_empty() {
            String::new()
        } else {
            format!("  ({})", finding.source)
        };
        let name = label(&finding.name);
        say!("  {} {:10}{name:36} {found}{from}", finding.verdict.sign(), label(finding.kind));
        if finding.verdict != Verdict::Right {
            let wanted = if finding.wanted.is_empty() {
                String::new()
            } else {
                format!("expected: {}; ", finding.wanted)
            };
            say!("              {wanted}{}", finding.advice);
        }
    }
}

async fn database(config: &AgentConfig, postgres: &PostgresConfig, findings: &mut Vec<Finding>) {
    let major = match Programs::of(postgres) {
        Ok(programs) => {
            let finding = Finding::new("programs", "PostgreSQL", programs.version.clone());
            findings.push(match programs.misfit(&postgres.data_dir) {
                Some(misfit) => finding.but(Verdict::Wrong, misfit),
                None => finding,
            });
            if postgres.data_dir.join("PG_VERSION").exists()
                && let Err(error) = users_value(&programs, postgres, "port").await
            {
                let finding = Finding::new("programs", "a start by the agent", "would fail");
                findings.push(finding.but(Verdict::Wrong, error.to_string()));
            }
            programs.major
        }
        Err(error) => {
            let finding = Finding::new("programs", "PostgreSQL", "missing");
            return findings.push(finding.but(Verdict::Wrong, error.to_string()));
        }
    };
    let main = postgres.main_file();
    if postgres.data_dir.join("PG_VERSION").exists() && !main.exists() {
        findings.push(Finding::new("programs", "postgresql.conf", "missing").but(
            Verdict::Wrong,
            format!(
                "{} does not exist; hint: set postgres.config_file in agent.yaml to the file's \
                 path",
                main.display()
            ),
        ));
    }
    match Session::connect(postgres).await {
        Ok(client) => {
            if let Err(error) = running(&client, config, postgres, major, findings).await {
                let finding = Finding::new("settings", "a look at the server", "failed");
                findings.push(finding.but(Verdict::Unknown, error.to_string()));
            }
        }
        Err(error) => {
            for setting in quorate_pgdata::settings::known(major) {
                findings.push(Finding {
                    kind: setting.kind.word(),
                    wanted: setting.wanted(postgres),
                    ..Finding::new("settings", setting.name, "not checked").but(
                        Verdict::Unknown,
                        format!("{}; cannot connect to the server: {error}", setting.why),
                    )
                });
            }
        }
    }
    let kept = Archive::load(&config.state_dir);
    let found = if kept.exists() { kept.command() } else { "none" };
    findings.push(Finding {
        source: if kept.exists() {
            "your configuration, run through the agent's restore_command".into()
        } else {
            "".into()
        },
        ..Finding::new("archive", "restore_command", found)
    });
}

async fn running(
    client: &Session,
    config: &AgentConfig,
    postgres: &PostgresConfig,
    major: u32,
    findings: &mut Vec<Finding>,
) -> Result<(), sql::QueryError> {
    let text = |row: &Row, column: &str| {
        row.try_get::<_, Option<String>>(column).ok().flatten().unwrap_or_default()
    };
    let place = |row: &Row| match text(row, "file") {
        file if file.is_empty() => text(row, "source"),
        file => format!("{file}:{}", text(row, "line")),
    };
    let rows = client
        .query(
            "SELECT name, setting, source, sourcefile AS file, sourceline::text AS line \
         FROM pg_settings",
            &[],
        )
        .await?;
    let force: BTreeMap<String, (String, String)> =
        rows.iter().map(|r| (text(r, "name"), (text(r, "setting"), place(r)))).collect();
    // The last entry for each setting in the files is the value that the user configured.
    let rows = client
        .query(
            "SELECT DISTINCT ON (lower(name)) lower(name) AS name, setting, sourcefile AS file, \
         sourceline::text AS line, '' AS source FROM pg_file_settings \
         ORDER BY lower(name), seqno DESC",
            &[],
        )
        .await?;
    let wished: BTreeMap<String, (String, String)> =
        rows.iter().map(|r| (text(r, "name"), (text(r, "setting"), place(r)))).collect();
    // Guarded settings of roles, databases and subscriptions are checked below.
    let of_server = |s: &&quorate_pgdata::settings::Setting| {
        s.kind != Kind::Guarded || s.name == quorate_pgdata::settings::READ_ONLY
    };
    for setting in quorate_pgdata::settings::known(major).filter(of_server) {
        let (found, source) = force.get(setting.name).cloned().unwrap_or_default();
        let mut finding = Finding {
            kind: setting.kind.word(),
            wanted: setting.wanted(postgres),
            source,
            ..Finding::new("settings", setting.name, &found)
        };
        // A primary that has lowered a limit runs without it.
        let is_lowered = setting.name == "hot_standby" && finding.source == "command line";
        if !setting.is_right(postgres, &found) && !is_lowered {
            let hint = match setting.kind {
                Kind::Guarded => "revert the setting at the source shown, and reload",
                Kind::Fixed | Kind::Moving => "the agent sets it at the next server start",
            };
            finding = finding.but(Verdict::Wrong, format!("{}; hint: {hint}", setting.why));
        } else if let Some(advice) = wished
            .get(setting.name)
            .and_then(|(wish, at)| setting.cannot_be_lower(wish, &found).map(|why| (at, wish, why)))
            .map(|(at, wish, why)| format!("{at} sets {wish}, which is overridden: {why}"))
        {
            finding = finding.but(Verdict::Mind, advice);
        } else if setting.kind == Kind::Fixed
            && let Some((wish, at)) = wished.get(setting.name)
            && !setting.is_right(postgres, wish)
            && *wish != found
            && !setting.is_same(wish, &found)
        {
            let advice = format!("{at} sets {wish}, which is overridden: {}", setting.why);
            finding = finding.but(Verdict::Mind, advice);
        }
        findings.push(finding);
    }
    waits_for_standbys(client, config, findings).await?;
    check_commit_overrides(client, config, findings).await?;
    check_read_only_databases(client, findings).await?;
    let text_of = |name: &str| force.get(name).map(|(v, _)| v.clone()).unwrap_or_default();
    let archiver = sql::archiver(client).await?;
    let mut finding = Finding::new("archive", "archive_command", text_of("archive_command"));
    finding.source = format!("archive_mode {}", text_of("archive_mode"));
    if let Some(fails) = archiver.and_then(|a| a.trouble(&postgres.data_dir)) {
        finding = finding.but(Verdict::Mind, NodeWarning::Archive(fails).to_string());
    }
    findings.push(finding);
    check_log_and_clone_space(client, config, findings).await?;
    capacity::check(client, config, postgres, findings).await?;
    replication_tls::check(client, postgres, findings).await?;
    if major >= 17 {
        consumers(client, findings).await?;
    }
    let slots = sql::slots(client, major).await?;
    if slots.is_empty() {
        findings.push(Finding::new("slots", "replication slots", "none but quorate's"));
    }
    findings.extend(slots.into_iter().map(slot));
    Ok(())
}

async fn check_read_only_databases(
    client: &Session,
    findings: &mut Vec<Finding>,
) -> Result<(), sql::QueryError> {
    for database in sql::read_only_databases(client).await? {
        let whose = match database.as_str() {
            "" => "all roles".to_owned(),
            name => format!("database {name}"),
        };
        let finding = Finding {
            kind: Kind::Guarded.word(),
            wanted: "off".into(),
            ..Finding::new(
                "settings",
                format!("{}, {whose}", quorate_pgdata::settings::READ_ONLY),
                "on".to_owned(),
            )
        };
        let advice = "client writes are rejected; hint: run ALTER DATABASE … RESET or ALTER ROLE \
                      ALL RESET";
        findings.push(finding.but(Verdict::Wrong, advice.to_owned()));
    }
    Ok(())
}

/// Checks that the agent can read the server log, and that a clone fits beside the current data.
async fn check_log_and_clone_space(
    client: &Session,
    config: &AgentConfig,
    findings: &mut Vec<Finding>,
) -> Result<(), sql::QueryError> {
    let destination = sql::logging(client).await?.destination;
    let finding = Finding::new("log", "log_destination", destination.clone());
    let readable = ["stderr", "csvlog", "jsonlog"].iter().any(|d| destination.contains(d));
    findings.push(if readable {
        finding
    } else {
        finding.but(
            Verdict::Mind,
            "the agent cannot read the system log, so it misses startup errors and cancelled \
             synchronous replication waits; hint: add stderr to log_destination",
        )
    });
    let Some(postgres) = &config.postgres else { return Ok(()) };
    let sql = "SELECT sum(pg_tablespace_size(oid))::bigint AS bytes FROM pg_tablespace \
        WHERE spcname IN ('pg_default', 'pg_global')";
    let bytes: Option<i64> = client.query_one(sql, &[]).await?.get("bytes");
    let bytes = bytes.and_then(|b| u64::try_from(b).ok()).unwrap_or(0);
    let (free, _) = os::disk(&postgres.data_dir);
    let found = format!("needs {} MiB, {} MiB free", bytes >> 20, free >> 20);
    let finding = Finding::new("room", "a second copy", found);
    findings.push(if free > bytes {
        finding
    } else {
        finding.but(
            Verdict::Mind,
            "a node that cannot be rewound is cloned beside its old data; without enough disk \
             space, the old data must be discarded first",
        )
    });
    Ok(())
}

/// Checks that a primary has synchronous standbys. The settings table cannot express this, because
/// it applies to every server.
async fn waits_for_standbys(
    client: &Session,
    config: &AgentConfig,
    findings: &mut [Finding],
) -> Result<(), sql::QueryError> {
    let recovery = client.query_one("SELECT pg_is_in_recovery() AS recovery", &[]).await?;
    let names = findings.iter_mut().find(|f| f.name == "synchronous_standby_names");
    let wanted = config.cluster.synchronous_standbys;
    if let Some(names) = names
        && wanted > 0
        && names.found.is_empty()
        && !recovery.get::<_, bool>("recovery")
    {
        let advice = format!(
            "commits wait for no standby, but synchronous_standbys is {wanted}; hint: the agent \
             maintains this setting, so check that it is running and that a standby streams"
        );
        *names = names.clone().but(Verdict::Wrong, advice);
    }
    Ok(())
}

async fn check_commit_overrides(
    client: &Session,
    config: &AgentConfig,
    findings: &mut Vec<Finding>,
) -> Result<(), sql::QueryError> {
    let listed = &config.policy.unsynchronised;
    let waits = config.cluster.synchronous_standbys > 0;
    let fine =
        if waits { quorate_pgdata::settings::WAITING } else { quorate_pgdata::settings::FLUSHING };
    let wanted = fine.join(" or ");
    let own = overrides::own_settings(client).await?;
    if own.is_empty() {
        findings.push(Finding {
            kind: Kind::Guarded.word(),
            ..Finding::new(
                "settings",
                "synchronous_commit",
                "not set for any role, database or subscription",
            )
        });
    }
    for own in own {
        let mut finding = Finding {
            kind: Kind::Guarded.word(),
            wanted: wanted.clone(),
            source: own.source(),
            ..Finding::new(
                "settings",
                format!("synchronous_commit, {}", own.whose()),
                own.value.clone(),
            )
        };
        if own.is_listed(listed) {
            finding.found = format!(
                "{} (listed in the policy: excluded from the data-loss \
                                     assessment)",
                own.value
            );
        } else if !fine.contains(&own.value.as_str()) {
            finding = finding.but(
                Verdict::Wrong,
                format!("data loss in a failover would be unknown; hint: {}", own.mend()),
            );
        }
        findings.push(finding);
    }
    Ok(())
}

fn slot(slot: Slot) -> Finding {
    let finding =
        Finding::new("slots", &slot.name, format!("retains {} MiB of WAL", slot.holds >> 20));
    if slot.is_left() {
        return finding.but(Verdict::Mind, NodeWarning::Slot(slot).to_string());
    }
    finding
}

/// Checks the failover of logical slots. The setup in PostgreSQL's manual enables
/// `sync_replication_slots` only on standbys, and waits for user-created physical slots, which no
/// standby uses under an agent.
async fn consumers(client: &Session, findings: &mut Vec<Finding>) -> Result<(), sql::QueryError> {
    let waited_for = sql::waited_for(client).await?;
    let asked = "SELECT EXISTS (SELECT FROM pg_replication_slots WHERE failover)";
    let carried: bool = client.query_one(asked, &[]).await?.get(0);
    let waits = !waited_for.is_empty() && !slots::are_managed(&waited_for);
    if (carried || waits) && !sql::carries_slots(client).await? {
        let (verdict, what) = match waits {
            true => {
                (Verdict::Wrong, format!("logical consumers would wait for {waited_for} forever"))
            }
            false => (Verdict::Mind, "logical slots will not survive a failover".to_owned()),
        };
        let advice = format!(
            "{what}; hint: set sync_replication_slots = on on every node, including the primary, \
             and reload"
        );
        findings
            .push(Finding::new("consumers", "sync_replication_slots", "off").but(verdict, advice));
    }
    Ok(())
}

fn unreadable(data_dir: &Path, findings: &mut Vec<Finding>) {
    for path in unreadable_files::unreadable(data_dir) {
        findings.push(Finding::new("data", path.display().to_string(), "cannot be read").but(
            Verdict::Mind,
            "no node can be cloned or rewound from this one; hint: move the file out of the data \
             directory, or make the database user its owner",
        ));
    }
}

fn disk_usage(config: &AgentConfig, findings: &mut Vec<Finding>) {
    let data = config.data_dir();
    // The server cannot start unless it can write its socket lock file and its log.
    let besides = config.postgres.iter().flat_map(|p| {
        let log = p.log_file.as_ref().and_then(|file| file.parent());
        let both = [("socket", Some(p.socket_dir.as_path())), ("server's log", log)];
        both.into_iter().filter_map(|(what, directory)| {
            Some(DiskSpace::new(what, directory?.display(), os::disk(directory?)))
        })
    });
    let disks = host_checks::observe(&config.state_dir, data).into_iter().chain(besides);
    let least = config.policy.constraints.disk_free_min;
    findings.extend(disks.map(|space| disk(&space, least)));
}

/// Judges a directory by the limits of the findings `disk_full`, `disk_low` and `disk_filling`.
fn disk(space: &DiskSpace, least: u64) -> Finding {
    let DiskSpace { what, path, free, total, .. } = space;
    let found = format!("{} MiB of {} MiB free", free >> 20, total >> 20);
    let finding = Finding { source: path.clone(), ..Finding::new("room", what, found) };
    if *total == 0 {
        finding.but(Verdict::Unknown, "the directory was not found")
    } else if is_low_on_space(space, SEGMENT_BYTES) {
        finding.but(Verdict::Wrong, "the disk is full; hint: free disk space before anything else")
    } else if is_low_on_space(space, least) {
        finding.but(Verdict::Mind, "less is free than the policy's min_disk_free_mb asks for")
    } else if percent(total.saturating_sub(*free), *total) >= NEARLY_FULL {
        finding.but(Verdict::Mind, format!("the disk is at least {NEARLY_FULL}% full"))
    } else {
        finding
    }
}

fn clocks(findings: &mut Vec<Finding>) {
    let up = os::now();
    let finding =
        Finding::new("clocks", "suspend-aware clock", format!("up for {} s", up.0 / 1_000_000_000));
    findings.push(if up.0 == 0 {
        finding.but(Verdict::Wrong, "the clock cannot be read, and leases depend on it")
    } else {
        finding
    });
    let disciplined =
        ["/run/systemd/timesync/synchronized", "/run/chrony/chronyd.pid", "/run/ntpd.pid"]
            .into_iter()
            .find(|p| Path::new(p).exists());
    let finding = Finding::new("clocks", "wall clock", os::wall().rfc3339());
    findings.push(match disciplined {
        Some(by) => Finding { source: by.into(), ..finding },
        None => finding.but(
            Verdict::Unknown,
            "no time synchronisation was detected; leases do not need it, but displayed times and \
             the audit log do",
        ),
    });
}

/// Checks the certificate files by the same rules as the agent.
fn certificates(config: &AgentConfig, findings: &mut Vec<Finding>) {
    let about = |name: &str, file: &Path, found: String| Finding {
        source: file.display().to_string(),
        ..Finding::new("certificates", name, found)
    };
    let in_use = config.tls.in_use(&config.state_dir);
    let credentials = match Credentials::of_service(&config.tls, &config.state_dir) {
        Ok(credentials) => credentials,
        Err(TlsError { file, why }) => {
            let is_ca = Path::new(&file) == config.tls.ca;
            let name = if is_ca { "authority" } else { "own certificate" };
            let finding = about(name, Path::new(&file), "unreadable".into());
            return findings.push(finding.but(Verdict::Wrong, why));
        }
    };
    for certificate in credentials.certificates(os::wall()) {
        let (name, file) = match certificate.what.as_str() {
            "authority" => ("authority".to_owned(), &config.tls.ca),
            what => (format!("{what} certificate"), &in_use.cert),
        };
        let left = match certificate.left.0 / Span::secs(86_400).0 {
            // `left` saturates after a few centuries.
            36_500.. => format!("expires at {}", certificate.until.rfc3339()),
            runs @ 2.. => format!("{runs} days left"),
            _ => format!("{} left", certificate.left),
        };
        let unfit = credentials.unfit_for_node(config.node.node_id.as_str());
        let finding = about(&name, file, left);
        findings.push(match unfit.filter(|_| certificate.what == "own") {
            _ if certificate.left == Span::ZERO => finding.but(
                Verdict::Wrong,
                format!(
                    "expired at {}; hint: see \"After expiry\" in docs/operate/certificates.md",
                    certificate.until.seconds()
                ),
            ),
            Some(why) => finding.but(Verdict::Wrong, why),
            None if is_ending(&certificate) => {
                finding.but(Verdict::Mind, "expires soon; hint: run `quorate pki renew --all`")
            }
            None => finding,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_judged_by_the_policy_and_by_how_full_it_is() {
        use Verdict::*;
        let verdict = |(what, free, total): (&str, u64, u64)| {
            let (free, total) = (free << 20, total << 20);
            disk(&DiskSpace::new(what, "", (free, total)), 512 << 20).verdict
        };
        let disks = [("data", 8, 999), ("wal", 500, 999), ("data", 600, 9_999), ("data", 600, 999)];
        assert_eq!(disks.map(verdict), [Wrong, Mind, Mind, Right]);
        assert_eq!(verdict(("socket", 4, 5)), Right);
    }

    #[test]
    fn an_asynchronous_cluster_is_only_a_warning_before_adoption() {
        let names = Finding::new("settings", "synchronous_standby_names", "");
        let names = Finding { kind: Kind::Moving.word(), ..names }.but(Verdict::Wrong, "");
        assert_eq!(adjust_for_unmanaged(names).verdict, Verdict::Mind);
    }
}
