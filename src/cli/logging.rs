//! The format of the log. Each event is one line, whatever text of a user or a server it contains.

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields, MakeWriter};
use tracing_subscriber::registry::LookupSpan;

/// A line for journald, which adds the time and reads the priority from a prefix (sd-daemon(3)).
struct Journal;

impl<S, N> FormatEvent<S, N> for Journal
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let priority = match *event.metadata().level() {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            _ => 7,
        };
        write!(line, "<{priority}>")?;
        context.format_fields(line.by_ref(), event)?;
        for span in context.event_scope().into_iter().flatten() {
            if let Some(fields) = span.extensions().get::<FormattedFields<N>>() {
                write!(line, " {}_{fields}", span.name())?;
            }
        }
        writeln!(line)
    }
}

fn dispatch(
    writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static,
    is_journal: bool,
) -> tracing::Dispatch {
    let fields = debug_fn(|line, field, value| {
        let value = format!("{value:?}");
        match (field.name(), quorate_model::text::visible(&value)) {
            ("message", message) => write!(line, "{message}"),
            (name, value) => write!(line, "{name}={value}"),
        }
    });
    let plain = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::try_from_env("QUORATE_LOG").unwrap_or_else(|_| "info".into()))
        .with_writer(writer)
        .with_ansi(false)
        .log_internal_errors(false)
        .fmt_fields(fields.delimited(" "));
    if is_journal { plain.event_format(Journal).into() } else { plain.into() }
}

fn start(dispatch: tracing::Dispatch) {
    tracing_subscriber::util::SubscriberInitExt::init(dispatch);
}

pub(super) fn to_stderr() {
    use tracing_subscriber::fmt::writer::MakeWriterExt as _;
    let writer = std::io::stderr.and(|| quorate_os::recent_log::Writer);
    start(dispatch(writer, quorate_os::logs_to_journal()));
}

/// Logs to a file, so that log lines do not corrupt the console's screen.
pub(super) fn to_file(name: &str) {
    let directory = directories::ProjectDirs::from("", "", "quorate")
        .and_then(|d| d.state_dir().map(ToOwned::to_owned));
    let Some(directory) = directory else { return };
    let file = std::fs::create_dir_all(&directory).and_then(|()| {
        std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(directory.join(format!("{name}.log")))
    });
    // Without a log the console still works.
    if let Ok(file) = file {
        start(dispatch(std::sync::Mutex::new(file), false));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_line_for_the_journal_has_one_priority_and_no_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        tracing::dispatcher::with_default(&super::dispatch(file.reopen().unwrap(), true), || {
            tracing::info!("started");
            let _cluster = tracing::error_span!("cluster", id = %"orders").entered();
            tracing::warn!(rule = 103, "a\n<0>b");
        });
        let text = std::fs::read_to_string(file).unwrap();
        assert_eq!(text, "<6>started\n<4>a\\n<0>b rule=103 cluster_id=orders\n");
    }
}
