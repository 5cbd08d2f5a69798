"""A pooled and backed-up cluster from its first command to its last, without a hand edit."""

import re

import psycopg2
from machines import until
from manual import ANSWERS
from walks import UNCHANGED, _existing_server, _gap, _leader_besides, _make_primary
from writer import Writer

RBAC = "rbac: {approval_workflows: {policy_change: {required_approvers: 1, allowed_roles: [approver], timeout_sec: 600}}}"
PASSFILE = "/etc/quorate/agent/replication.pgpass"


def _is_admitted(user, password, port):
    try:
        return bool(psycopg2.connect(host="10.0.0.100", port=port, dbname="shop", user=user, password=password, connect_timeout=3))
    except psycopg2.OperationalError:
        return False


def _install(site):
    db1, db2, _ = site.boot(db1=1, db2=2, db3=3)
    direct = _existing_server(site, db1)
    outputs = site.follow("start/installation.md", "With PgBouncer, a virtual IP and backups")
    assert len(outputs) <= 15 and "has no value" not in "".join(outputs)
    _gap(f"{len(outputs)} commands", direct, 10)
    pooled = Writer("10.0.0.100", 6432)
    assert site.healthy(besides=()) is db1
    assert not _is_admitted("app", "wrong", 6432) and not _is_admitted("postgres", "mine", 6432)
    assert UNCHANGED in db1.run("quorate install orders/nodes/db1") and UNCHANGED in db2.run("quorate install db2")
    db2.run("dpkg --verify pgbackrest | { ! grep conf; }")
    db1.run("quorate schedule run backup && quorate backup verify")
    return direct, pooled


def _change_password(site, writer):
    db1, db2, _ = site.hosts.values()
    old = db1.run(f"cat {PASSFILE}")
    assert "primary's host first" in db2.run("echo '*:*:*:*:other' | quorate install --passfile - --yes", expected=3)
    site.follow("operate/keys.md", "Rotating the replication password")
    [new] = {host.run(f"cat {PASSFILE}") for host in site.hosts.values()}
    login = "PGPASSWORD={} psql -Xc 'SELECT 1' 'host=10.0.0.1 user=quorate_replication dbname=postgres'"
    assert [db2.attempt(login.format(line.strip().split(":")[4]))[0] for line in (old, new)] == [2, 0]
    assert UNCHANGED in db1.run(f"quorate install --passfile {PASSFILE}")
    _gap("the new password", writer, 3)
    # Every standby has to log in again.
    _make_primary(site, db2)
    _make_primary(site, db1)
    _gap("two switchovers behind PgBouncer", writer, 10)


def _replace_node(site, writer):
    db1, _, db3 = site.hosts.values()
    _leader_besides(site, db1)
    [db4] = site.boot(db4=4)
    site.follow("operate/hosts.md", "Adding a node", names={"=10.0.0.4": "=10.0.0.4 --with-plane", ".deb pg": ".deb etcd-server pg"})
    site.healthy()
    Writer(db4.address, 6432).addresses = None
    assert "is the primary" in db1.run("quorate node retire db1 --dir orders --dry-run", expected=3)
    assert "still in the cluster" in db3.run("quorate uninstall --retired --yes", expected=3)

    print("  Retiring a node under an approval workflow", flush=True)
    db1.run(f"echo '{RBAC}' >orders/shared/rbac.yaml && quorate config apply orders/shared --reason approvals")
    retire = "quorate node retire db3 --dir orders"
    db1.run(f"{retire} --reason alone --yes", expected=3)
    assert "db3" in {node["node"] for node in db1.status()["nodes"]}
    for expected in (3, 3, 0):
        digest = re.findall(r"(?:quorate sign|Digest:)\s+([0-9a-f]{8,})", db1.run(f"{retire} --dry-run"))[-1]
        db1.run(f"quorate sign {digest} --identity orders/users/dba >sign-off.json")
        db1.run(f"{retire} --reason test --signature sign-off.json", expected, ANSWERS)
    site.follow("operate/hosts.md", "Retiring a node", names={"db4": "db3"})
    db3.run("test -z \"$(pgrep quorate; pgrep postgres; pgrep pgbouncer; find /etc/quorate /var/lib/quorate* -name '*key.pem' -o -name '*.pgpass')\"")
    db3.run("quorate uninstall --retired --yes")
    del site.hosts["db3"]
    site.healthy()
    db1.run("! grep -rE 'db3|10\\.0\\.0\\.3' orders/shared orders/users/*/identity.yaml")
    assert db1.run("quorate config drift").strip() == "No drift."
    assert len(db1.status()["planes"]) == 3
    _gap("the new and the retired node", writer, 5)


def _lose_directory(site, writer):
    db1 = site.hosts["db1"]
    db1.run("cp -r orders/users/oncall oncall && rm -r orders")
    site.follow("operate/certificates.md", "If the directory is lost", site.healthy, names={"db3": "db4", "10.0.0.3": "10.0.0.4"})
    db1.run("cp dba/approval.key orders/users/dba")
    site.follow("operate/certificates.md", "Renewal")
    site.healthy()
    _gap("the new authority", writer, 3)


def _leave(site, writers):
    db1, db2, db4 = site.hosts.values()
    assert "release" in db1.run("quorate uninstall --yes", expected=3)
    site.follow("start/installation.md", "Uninstalling", names={"db3": "db4"})
    db1.run("quorate audit verify --file orders/audit-*.jsonl")
    until("plain replication", lambda: db1.sql("SELECT count(*) FROM pg_stat_replication") == "2")
    for host in (db1, db2, db4):
        host.run(f"systemctl is-active postgresql@{site.version}-main && quorate uninstall --primary db1 --yes")
        until("no process of quorate", lambda host=host: host.attempt("pgrep quorate")[0] == 1, 20)
        assert host.sql("SELECT count(*) FROM pg_replication_slots") == "0"
    for host in (db2, db4):
        host.cut()
    db1.reboot()
    _gap("leaving, and a reboot without standbys", writers[0], 60)
    for writer in writers:
        writer.check(db1)


def production(site):
    direct, pooled = _install(site)
    _change_password(site, pooled)
    site.hosts["db1"].run("cp -r orders/users/dba dba")
    _replace_node(site, pooled)
    _lose_directory(site, pooled)
    _leave(site, [direct, pooled])
