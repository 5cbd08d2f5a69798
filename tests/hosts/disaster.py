"""New clusters from nothing but a backup repository."""

import re
import subprocess
from pathlib import Path

from machines import Host, until
from manual import CLIENT, Site
from systems import ROOT, run
from walks import UNCHANGED, _existing_server, _gap, _object_store
from writer import Writer, connect

PAGE = ("respond/every-host-lost.md", "Making the cluster")
INSTALLATION = ("start/installation.md", "With PgBouncer and backups")
PASSFILE = "/etc/quorate/agent/replication.pgpass"


def _archive(primary: Host) -> None:
    """Waits until everything that has been committed is in the archive."""
    segment = primary.sql("SELECT pg_walfile_name(pg_switch_wal())")
    until("the archiver", lambda: primary.sql("SELECT last_archived_wal FROM pg_stat_archiver") >= segment)


def _fail_over(site: Site, writer: Writer) -> Host:
    primary = site.healthy()
    writer.longest_gap()
    primary.cut()
    _gap("a failover", writer, 30)
    primary.boot()
    successor = site.healthy()
    assert successor is not primary
    return successor


def _orders(host: Host) -> set[int]:
    return set(map(int, host.sql("SELECT id FROM orders", "shop").split()))


def _can_log_in(host: Host, password: str) -> bool:
    login = f"PGPASSWORD={password} psql -Xc 'SELECT 1' 'host={host.address} user=quorate_replication dbname=postgres'"
    return host.attempt(login)[0] == 0


def _password(host: Host) -> str:
    return host.run(f"cat {PASSFILE}").strip().split(":")[4]


def _destroy(site: Site) -> None:
    for host in site.hosts.values():
        host.cut()
    for host in site.hosts.values():
        run("rm", "-rf", "--one-file-system", host.root)
    site.hosts.clear()


def disaster(site: Site) -> None:
    """Every host and the directory of keys are destroyed under writes."""
    db1, _, _ = site.boot(db1=1, db2=2, db3=3)
    writer = _existing_server(site, db1, at_once=True)
    db1.run(f"""echo "app.jwt_secret = 'PLANTED' # PLANTED" >{site.etc}/conf.d/secret.conf
        echo "max_connections = 150" >{site.etc}/conf.d/limits.conf
        echo "TOKEN = 'PLANTED'" >>{site.etc}/environment
        echo "host none none 10.9.9.9/32 ldap ldapserver=h ldapbasedn=o ldapbinddn=me ldapbindpasswd=PLANTED" >>{site.etc}/pg_hba.conf""")
    site.follow(*INSTALLATION)
    old_password = _password(db1)
    primary = _fail_over(site, writer)
    assert "lacks" not in db1.run("quorate backup verify")
    assert "restoring the data took" in db1.run("quorate resilience")
    for file in (site.work / "repository").rglob("*"):
        contents = subprocess.run(["zcat", "-f", file], capture_output=True, check=False).stdout if file.is_file() else b""
        assert b"PLANTED" not in contents and old_password.encode() not in contents and b"PRIVATE KEY" not in contents, file
    archived = set(writer.acknowledged)
    _archive(primary)
    _destroy(site)
    writer.addresses = None

    db1, db2, _ = site.boot(db1=1, db2=2, db3=3)
    site.give_package(db1)
    outputs = site.follow(*PAGE)
    assert len(outputs) <= 12 and "app.jwt_secret" in outputs[1]
    assert site.healthy(besides=()) is db1 and archived <= _orders(db1)
    print(f"    {len(outputs)} commands; all {len(archived)} archived writes are there", flush=True)
    assert db2.sql("SHOW work_mem; SHOW max_connections; SHOW shared_preload_libraries").split() == ["9MB", "150", "pg_stat_statements"]
    assert [_can_log_in(db1, password) for password in (old_password, _password(db1))] == [False, True]
    assert UNCHANGED in db1.run("quorate install orders/nodes/db1")
    db1.run("ls orders/previous/{cluster,policy}.yaml && quorate backup verify")
    pooled = Writer("10.0.0.100", 6432)
    pooled.check(_fail_over(site, pooled))
    assert "--stanza" in db1.run("quorate init --from-backup /var/lib/pgbackrest", expected=2)

    print("  A backup without the configuration, and a tablespace that is newer than it", flush=True)
    primary = site.healthy()
    for directory in (site.work / "repository/backup").glob("orders-*/2*"):
        primary.run(f"sudo -u postgres pgbackrest --config=/etc/quorate/pgbackrest.conf --stanza={directory.parent.name} "
                    f"--set={directory.name} --annotation=quorate-configuration= annotate")
    for host in site.hosts.values():
        host.run("install -d -o postgres -m 700 /srv/late")
    primary.sql("CREATE TABLESPACE late LOCATION '/srv/late';\nCREATE TABLE late TABLESPACE late AS SELECT 7")
    archived = set(pooled.acknowledged)
    _archive(primary)
    [stanza] = (site.work / "repository/backup").glob("orders-*")
    _destroy(site)
    pooled.addresses = None
    db1, db2 = site.boot(db1=1, db2=2)
    site.give_package(db1, db2)
    db1.run(f"apt-get install -y ./quorate_*.deb postgresql-{site.version} pgbackrest")
    assert "lacks the server's configuration" in db1.run(
        f"quorate init --from-backup /var/lib/pgbackrest --stanza {stanza.name} --cluster c --user ann --out c --node db1=10.0.0.1 --node db2=10.0.0.2")
    install = "quorate install c/nodes/db1 c/plane --yes --move-data"
    db1.run("scp -qr c 10.0.0.2:")
    db2.run(f"apt-get install -y ./quorate_*.deb postgresql-{site.version} && {install.replace('db1', 'db2')}")
    db1.run(install.replace(" c/plane", ""))
    assert archived <= _orders(db1) and db2.sql("TABLE late; SHOW max_connections").split() == ["7", "150"]


def damaged(site: Site) -> None:
    """A server with its own layout and superuser, a damaged WAL segment, and an installation that is killed."""
    db1, db2 = site.boot(db1=1, db2=2)
    site.give_package(db1, db2)
    programs, repository = f"/usr/lib/postgresql/{site.version}/bin", "/var/lib/pgbackrest"
    db1.run(f"apt-get install -y ./quorate_*.deb postgresql-{site.version} pgbackrest")
    db2.run(f"apt-get install -y ./quorate_*.deb postgresql-{site.version} && pg_dropcluster --stop {site.version} main")
    backrest = "pgbackrest --stanza=old --pg1-path=/srv/pg --pg1-port=5433 --pg1-user=boss"
    psql = "psql -XAtq -U boss postgres"
    output = db1.run(f"""install -d -o postgres -m 700 /srv/pg && cd / && runuser -u postgres -- bash -e <<'END'
        {programs}/initdb -U boss -D /srv/pg
        echo "port = 5433\narchive_mode = on\nwork_mem = 9MB\narchive_command = 'pgbackrest --stanza=old --pg1-path=/srv/pg archive-push %p'" >>/srv/pg/postgresql.conf
        {programs}/pg_ctl -D /srv/pg -l /tmp/old.log start
        {backrest} stanza-create
        {backrest} --start-fast backup
        for row in 1 2 3; do {psql} -p 5433 -c "CREATE TABLE IF NOT EXISTS t (n int); INSERT INTO t VALUES ($row)" \\
            -c 'SELECT pg_walfile_name(pg_switch_wal())'; done
        {programs}/pg_ctl -D /srv/pg stop && rm -r /srv/pg/*\nEND""")
    [second] = (site.work / "repository").rglob(re.findall(r"^[0-9A-F]{24}$", output, re.MULTILINE)[1] + "-*")
    second.write_bytes(second.read_bytes()[:50])
    db1.run(f"""quorate init --from-backup {repository} --superuser boss --cluster c --user ann --out c --node db1=10.0.0.1 --node db2=10.0.0.2
        echo "maintenance_work_mem = 77MB" >>c/nodes/db1/server/postgresql/postgresql.conf && scp -qr c 10.0.0.2:""")
    db2.run("install -d -o postgres -m 700 /srv/pg && quorate install c/nodes/db2 c/plane --yes")
    install = "quorate install c/nodes/db1 --yes"
    assert "pg_dropcluster" in db1.run(install, expected=3)
    db1.run(f"""pg_dropcluster --stop {site.version} main
        {install} &
        until [ -e /srv/pg/postmaster.pid ]; do sleep 0.01; done
        kill -KILL $! $(head -n 1 /srv/pg/postmaster.pid)""")
    assert "--to-gap" in db1.run(install, expected=1)
    db1.run(f"{install} --to-gap")
    assert db2.run(f"cd / && runuser -u postgres -- {psql} -c 'TABLE t' -c 'SHOW work_mem' -c 'SHOW maintenance_work_mem'").split() == ["1", "9MB", "77MB"]


def _stanza_files(site: Site, original: Host) -> dict[Path, float]:
    """Those of the original, without the WAL that it goes on archiving, and its standbys' test files."""
    timeline = original.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")[:8]
    files = site.work.glob("minio/data/orders/pgbackrest/*/orders/**/xl.meta")
    return {file: file.stat().st_mtime for file in files if not re.search(rf"/{timeline}[0-9A-F]{{8}}/|/quorate-db", str(file))}


def staging(site: Site) -> None:
    """A copy from an encrypted object store, as of a time before a failover, beside its running original."""
    store = _object_store(site)
    example = re.search(r"```ini\n(.*?)```", (ROOT / "docs/operate/backups.md").read_text(), re.DOTALL)[1]
    config = "[global]\nstart-fast=y\n" + "".join(re.findall(r"^repo2-.*\n", example, re.MULTILINE)).replace("repo2", "repo1")

    def boot(**numbers: int) -> list[Host]:
        for host in (hosts := site.boot(**numbers)):
            host.run(f"echo '{CLIENT} s3.example.com' >>/etc/hosts")
            host.file("/etc/ssl/s3.crt").write_text((site.work / "minio/public.crt").read_text())
        hosts[0].file("/root/s3.conf").write_text(config)
        return hosts

    db1, _, _ = boot(db1=1, db2=2, db3=3)
    writer = _existing_server(site, db1, at_once=True)
    db1.run(f"""apt-get install -y postgresql-{site.version}-cron && install -d -o postgres -m 700 /srv/fast
        echo "shared_preload_libraries = pg_cron" >{site.etc}/conf.d/own.conf && systemctl restart postgresql""")
    db1.sql("""CREATE TABLESPACE fast LOCATION '/srv/fast';
        CREATE TABLE runs (at timestamptz) TABLESPACE fast; CREATE EXTENSION pg_cron;
        SELECT cron.schedule('* * * * *', 'INSERT INTO runs VALUES (now())');""")
    site.follows_hints = True
    in_store = {"--backup-repository /var/lib/pgbackrest": "--backup-config s3.conf"}
    site.follow(*INSTALLATION, names=in_store)
    site.healthy()
    db1.sql("""CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=1' PUBLICATION p WITH (connect = false);
        ALTER SUBSCRIPTION feed ENABLE""", "shop")
    before = set(writer.acknowledged)
    moment = db1.sql("SELECT now()")
    db1.sql("ALTER SUBSCRIPTION feed DISABLE;\nALTER SUBSCRIPTION feed SET (slot_name = NONE);\nDROP SUBSCRIPTION feed", "shop")
    count = len(writer.acknowledged) + 3
    original = _fail_over(site, writer)
    _archive(original)
    stored, originals = _stanza_files(site, original), dict(site.hosts)
    assert any(file.parent.name == "backup.info" and b"quorate-configuration" not in file.read_bytes() for file in stored)

    site.hosts.clear()
    copy, standby, _ = boot(db4=4, db5=5, db6=6)
    site.give_package(copy)
    copy.exports.append(f"export MOMENT='{moment}'")
    names = {"--from-backup /var/lib/pgbackrest": '--from-backup s3.conf --to-time "$MOMENT"', **in_store, "10.0.0.100": "10.0.0.99"}
    for number in (1, 2, 3):
        names |= {f"db{number}": f"db{number + 3}", f"10.0.0.{number}": f"10.0.0.{number + 3}"}
    output = "".join(site.follow(*PAGE, names=names))
    assert "pg_cron" in output and "ALTER SUBSCRIPTION feed ENABLE" in output
    assert [len(hints) for hints in map(site.hints.get, site.hosts)] == [2, 2, 2], site.hints
    assert site.healthy(besides=()) is copy
    assert before <= (orders := _orders(copy)) and not orders & set(writer.acknowledged[count:])
    assert copy.sql("SELECT subenabled, subslotname FROM pg_subscription") == "f|"
    launchers = "SELECT count(*) FROM pg_stat_activity WHERE backend_type ~ 'cron'"
    assert [host.sql(launchers) for host in (original, copy)] == ["1", "0"]
    standby.sql("TABLE runs")
    connect("10.0.0.99", 6432).cursor().execute("INSERT INTO orders VALUES (-1)")
    _archive(copy)
    assert _stanza_files(site, original) == stored
    copy.run(re.search(r"quorate settings set .*", output)[0] + " --reason jobs --confirm db4")
    until("the jobs to run again", lambda: site.healthy().sql(launchers) == "1")

    site.hosts = originals
    db1.run("quorate backup verify")
    writer.check(site.healthy())
    assert -1 not in _orders(original)
    store.terminate()
