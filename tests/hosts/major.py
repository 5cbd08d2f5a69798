"""A major upgrade, on Debian 13 hosts that still run Debian 12's PostgreSQL."""
from systems import CACHE, run
from upkeep import _grown_server
from walks import _add_routes, _gap, _leader_besides, _make_primary


def major(site):
    site.use_version("15")
    db1, db2, db3 = hosts = site.boot(db1=1, db2=2, db3=3)
    for host in hosts:
        run("cp", "-a", CACHE / "12/packages", host.file("/srv/earlier"))
        host.run("""echo 'deb [trusted=yes] file:/srv/earlier ./' >>/etc/apt/sources.list
            echo 'APT::Install-Recommends false;' >/etc/apt/apt.conf.d/plain
            apt-get update && apt-get install -y postgresql-15""")
    writer, site.follows_hints = _grown_server(site, db1), True
    site.follow("start/installation.md", "From one server to a cluster")
    writers = [writer, *_add_routes(site)]
    _make_primary(site, db1)
    _leader_besides(site, db1)

    db2.run("apt-get install -y postgresql-17 && { pg_createcluster 17 main || test -d /etc/postgresql/17/main; }")
    listed = " ".join(db1.run("quorate upgrade --to 17 --check", expected=3).split())
    for words in ("no backup", "db3: PostgreSQL 17 is not installed", "db2: PostgreSQL 17 lacks the extension pg_cron", "pg_dropcluster"):
        assert words in listed, listed
    db2.run("pg_dropcluster --stop 17 main")
    for one in writers:
        one.longest_gap()
    site.follow("operate/major-upgrade.md", "Upgrading", names={"postgresql-17": "postgresql-17 postgresql-17-cron"})
    for one, way in zip(writers, ("all hosts", "virtual IP", "PgBouncer")):
        _gap(f"the upgrade, {way}", one, 90)
    assert site.healthy() is db1
    for host in hosts:
        assert [line.split()[:2] for line in host.run("pg_lsclusters -h | cat").splitlines()] == [["17", "main"]]
        assert host.run("readlink /var/lib/postgresql/17/main/pg_wal").strip() == "/srv/wal"
        assert host.sql("SHOW work_mem; SHOW max_connections; SHOW data_checksums").split() == ["9MB", "300", "off"]
        assert host.sql("SELECT name FROM names ORDER BY 1", "german").split() == ["z", "ö"]
    # With the old paths in its files.
    db3.reboot()
    site.healthy()

    db1.run("quorate reset-limits --reason test")
    site.follow("operate/major-upgrade.md", "Afterwards", site.healthy)
    _make_primary(site, db2)
    db1.run("quorate backup run --type incr && quorate backup verify && quorate audit verify")
    for one in writers:
        one.check(db2)
