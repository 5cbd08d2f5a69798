"""What is done to the hosts, and what has to hold. Each public function is a walk."""
import json
import os
import re
import signal
import subprocess
import time

import psycopg2
from redis import Redis

from machines import until
from manual import ANSWERS, CLIENT
from systems import ROOT, run
from writer import SCHEMA, Writer, connect

EVERY_HOST = "10.0.0.1,10.0.0.2,10.0.0.3"
UNCHANGED = "Nothing on this host needs to change"


def _existing_server(site, host, at_once=False):
    """A server as its owner has run it: tuned in three places, with an application that writes."""
    host.run(f"""apt-get install -y postgresql-{site.version}
        echo "listen_addresses = 'localhost,{host.address}'" >>{site.etc}/postgresql.conf
        echo "shared_preload_libraries = pg_stat_statements" >{site.etc}/conf.d/own.conf
        echo "host shop app {CLIENT}/32 scram-sha-256" >>{site.etc}/pg_hba.conf
        systemctl restart postgresql@{site.version}-main""")
    host.sql(f"ALTER SYSTEM SET work_mem = '9MB'; ALTER ROLE postgres PASSWORD 'mine'; {SCHEMA}")
    site.give_package(host)
    return Writer(EVERY_HOST, at_once=at_once)


def _gap(what, writer, limit):
    print(f"    {what}: {(seconds := writer.longest_gap()):.1f} s without writes", flush=True)
    assert seconds <= limit, f"the limit is {limit} s"


def _once_eligible(operator, command):
    """A standby is healthy as soon as it streams, but is a target only once it has caught up."""
    def accepted():
        code, text = operator.attempt(command)
        assert code == 0 or code == 3 and "not eligible" in text, f"{command} exited {code}:\n{text}"
        return code == 0 and text
    return until(f"the target of {command}", accepted, 30)


def _make_primary(site, host):
    operator, primary = next(iter(site.hosts.values())), site.healthy()
    if primary is not host:
        operator.run("quorate reset-limits --reason test")
        _once_eligible(operator, f"quorate switchover --to {host.name} --confirm {primary.name} --reason test")
    until(f"{host.name} to be the primary", lambda: site.healthy() is host)
    operator.run("quorate reset-limits --reason test")


def _codes(host):
    return {finding["code"] for finding in host.status().get("findings", [])}


def _await_failure(host, name):
    """A new host can boot before the lost one is missed, and `enrol` refuses to replace a running node."""
    def is_silent(node):
        return node["node"] == name and (node.get("heartbeat_age") or 6e9) > 5e9
    until(f"{name} to be silent for 5 s", lambda: any(map(is_silent, host.status().get("nodes", []))))


def _leader_besides(site, primary):
    """Waits until a plane on another host leads a healthy cluster, and returns that host."""
    def leader():
        return next((plane["name"] for plane in primary.status().get("planes", []) if plane["role"] == "leader"), primary.name)
    until(f"{primary.name} to hand over the lead", lambda: leader() != primary.name)
    site.healthy()
    return site.hosts[leader()]


def _check_package(host):
    host.run(r"""test -z "$(dpkg --verify quorate)"
        test -z "$(dpkg -L quorate | xargs -I{} find {} -maxdepth 0 \( -not -user root -o -perm /022 -not -type l \))"
        getent passwd quorate | grep -q nologin
        systemd-analyze verify quorate-agent.service quorate-agent@main.service quorate-plane.service quorate-etcd.service
        lexgrog /usr/share/man/man1/quorate* | grep -c quorate-install
        source /usr/share/bash-completion/completions/quorate
        COMP_WORDS=(quorate ado) COMP_CWORD=1
        _quorate quorate ado quorate
        test "${COMPREPLY[*]}" = adopt
        cd /usr/share/doc/quorate/examples
        quorate plan --cluster cluster.yaml --policy policy.yaml --to node-2 >/dev/null""")


def _install(site, writer):
    db1, db2, db3 = site.hosts.values()
    password = db1.sql(own_password := "SELECT passwd FROM pg_shadow WHERE usename = 'postgres'")
    outputs = site.follow("start/installation.md", "From one server to a cluster")
    assert len(outputs) <= 12
    _gap(f"{len(outputs)} commands", writer, 10)
    assert site.healthy(besides=()) is db1 and db1.sql(own_password) == password
    assert db2.sql("SHOW work_mem; SHOW shared_preload_libraries").split() == ["9MB", "pg_stat_statements"]
    db2.run(f"ls {site.data}.before-quorate/PG_VERSION {site.etc}/{{start,postgresql,pg_hba}}.conf.before-quorate")
    for host, directories in ((db1, "orders/nodes/db1"), (db2, "db2"), (db3, "db3")):
        assert UNCHANGED in host.run(f"quorate install {directories}")
        host.run("quorate status --check && quorate config check && quorate diverged-wal list && systemctl is-system-running")
    # The host's certificate reads the status, and nothing else.
    db2.run("cp -r /etc/quorate/agent own && echo '{name: db2, plane: [10.0.0.2:7430, 10.0.0.3:7430]}' >own/identity.yaml")
    for request in ("hold --for 1h --reason test", "audit"):
        db2.run(f"quorate {request} --identity own", expected=3)
    _check_package(db2)


def _add_routes(site):
    outputs = site.follow("operate/hosts.md", "Adding PgBouncer, a virtual IP and backups")
    assert "needs a restart" not in outputs[-2]
    writers, primary = [Writer("10.0.0.101"), Writer("10.0.0.100", 6432)], site.healthy()
    assert UNCHANGED in site.hosts["db2"].run("quorate install shared")
    primary.run("runuser -u postgres -- sudo -n ip address replace 10.0.0.99/32 dev eth0 valid_lft 7 preferred_lft 7", expected=1)
    recent = "journalctl -q --since -20s -t quorate -t sudo"
    until("silent logs", lambda: not any(host.attempt(recent)[1] for host in site.hosts.values()), 150)
    return writers


def _break_hosts(site, writers):
    print("  Reboots and power cuts", flush=True)
    db1, db2, db3 = site.hosts.values()
    for host, primary, fault, limit in ((db1, db1, "reboot", 10), (db2, db2, "reboot", 10), (db3, db3, "power_off", 10),
                                        (db1, db1, "cut", 20), (db2, db2, "cut", 20), (db3, db2, "cut", 10)):
        _make_primary(site, primary)
        _leader_besides(site, primary)
        for writer in writers:
            writer.longest_gap()
        getattr(host, fault)()
        for writer, way in zip(writers, ("all hosts", "virtual IP", "PgBouncer")):
            _gap(f"{fault} of {host.name}, {way}", writer, limit)
        if fault != "reboot":
            host.boot()
    _stop_agents(site, writers)
    assert "CRITICAL" in "".join(site.follow("operate/hosts.md", "Logs"))
    assert not re.search(r"^\d{4}-| INFO |Some\(", db3.run("journalctl -o cat -t quorate"), re.M)


def _stop_agents(site, writers):
    print("  Restarts and stops of the primary's agent", flush=True)
    primary = site.healthy()
    postmaster = f"head -1 {site.data}/postmaster.pid"
    server = primary.run(postmaster).strip()
    writers[0].longest_gap()
    primary.run("systemctl restart quorate-agent")
    assert site.healthy() is primary
    _gap("a restart of the agent", writers[0], 1)
    site.hosts["db1"].run("quorate hold --for 10m --reason walk")
    primary.run("systemctl kill --kill-who=main -s STOP quorate-agent")
    until("the pause", lambda: primary.run(f"ps -o state= -p {server}").strip() == "T")
    primary.run("systemctl kill --kill-who=main -s KILL quorate-agent")
    until("the server to continue", lambda: primary.attempt("pg_isready")[0] == 0)
    site.hosts["db1"].run("quorate resume")
    assert site.healthy() is primary and primary.run(postmaster).strip() == server
    assert "the guard paused the server" in primary.run("journalctl -b -p warning -u quorate-agent")
    writers[0].longest_gap()
    primary.run("systemctl stop quorate-agent")
    assert "shut down" in primary.run(f"/usr/lib/postgresql/{site.version}/bin/pg_controldata {site.data}")
    _gap("a stop of the agent", writers[0], 4)
    primary.run("systemctl start quorate-agent")
    assert site.healthy() is not primary


def _change_nodes(site, writers):
    db1 = site.hosts["db1"]
    db1.run("cp -r orders/users/oncall old-identity")
    writers[0].longest_gap()
    [db4] = site.boot(db4=4)
    assert "quorate node add db4" in site.follow("operate/hosts.md", "Adding a node")[-2]
    site.healthy()
    _gap("adding db4", writers[0], 3)
    assert "db4" in db1.run("quorate reload --dry-run --identity old-identity")
    site.follow("operate/hosts.md", "Retiring a node")
    db4.run("apt-get purge -y quorate")
    site.hosts.pop("db4").cut()
    site.healthy()
    site.hosts["db2"].cut()
    [db2] = site.boot(db2=12)
    _await_failure(db1, "db2")
    writers[0].addresses = "10.0.0.1,10.0.0.12,10.0.0.3"
    assert "quorate node readmit db2" in site.follow("operate/hosts.md", "Replacing a host")[-2]
    _make_primary(site, db2)
    _leader_besides(site, db2)
    db1.run("quorate reload --dry-run --identity old-identity && quorate backup verify")
    assert not re.search(r"10\.0\.0\.[24]/", db1.file(f"{site.etc}/pg_hba.conf").read_text())


def cluster(site):
    """From one server to a cluster, through its first month, and back."""
    db1, _, _ = site.boot(db1=1, db2=2, db3=3)
    _install(site, writer := _existing_server(site, db1))
    writers = [writer, *_add_routes(site)]
    _break_hosts(site, writers)
    _change_nodes(site, writers)
    _make_primary(site, db1)
    site.give_package(*site.hosts.values(), revision=2)
    writers[1].longest_gap()
    site.follow("operate/hosts.md", "Upgrading the package", site.healthy)
    _gap("the upgrade", writers[1], 3)
    assert "the agent is running" in db1.run("dpkg --remove quorate", expected=1)
    assert "10.0.0.100 disappears" in "".join(site.follow("start/installation.md", "Releasing a cluster"))
    for host in site.hosts.values():
        host.run(f"quorate uninstall --primary db1 --yes && apt-mark manual postgresql-{site.version} && apt-get purge -y quorate")
        host.run("test -z \"$(pgrep quorate; find /usr /etc/systemd /etc/sudoers.d -name '*quorate*' ! -path '*/pgbouncer.service.d/*')\"")
        host.reboot()
    until("plain replication", lambda: db1.sql("SELECT count(*) FROM pg_stat_replication") == "2")
    writer.longest_gap()
    for one in writers:
        one.check(db1)


def _etcdctl(host, *words, holder="plane/etcd", **options):
    files = host.file("/etc/quorate")
    return subprocess.run(["etcdctl", f"--endpoints=https://{host.address}:7440", f"--cacert={files}/plane/etcd/ca.pem",
                           f"--cert={files}/{holder}/cert.pem", f"--key={files}/{holder}/key.pem", "-wjson", *words],
                          capture_output=True, text=True, **options)


def _member(host):
    return json.loads(_etcdctl(host, "endpoint", "status", check=True).stdout)[0]["Status"]


def _lead_etcd(site, host):
    own = _member(host)["header"]["member_id"]
    for other in site.hosts.values():
        _etcdctl(other, "move-leader", f"{own:x}")
    assert _member(host)["leader"] == own


def _cut(site, host, writer, what, limit):
    writer.longest_gap()
    host.cut()
    _gap(f"cut of {host.name}, {what}", writer, limit)
    survivor = next(other for other in site.hosts.values() if other is not host)
    until("the lost plane to be reported", lambda: "standby_plane_unready" in _codes(survivor))
    host.boot()


def _maintain_etcd(site):
    db1, db2, db3 = site.hosts.values()
    print("  Members lose their data, and etcd's space is reclaimed", flush=True)
    before = _member(db3)["header"]["member_id"]
    db3.run("systemctl stop quorate-etcd && rm -r /var/lib/quorate-etcd")
    until("the finding", lambda: "standby_plane_unready" in _codes(db1))
    db3.run("systemctl start quorate-etcd")
    site.healthy()
    assert _member(db3)["header"]["member_id"] != before
    for host in (db1, db2, db3):
        host.run("systemctl stop quorate-etcd && rm -r /var/lib/quorate-etcd/*")
    # The flags of the others do not have this host's new address.
    db2.run("touch /var/lib/quorate-etcd/force-new-cluster")
    for host in (db1, db3, db2):
        host.run("systemctl start quorate-etcd")
    until("a new etcd", lambda: all(_etcdctl(host, "get", "/").returncode == 0 for host in (db1, db2, db3)))
    site.healthy()
    assert len({_member(host)["header"]["cluster_id"] for host in (db1, db2, db3)}) == 1
    for _ in range(40):
        _etcdctl(db1, "put", "filler", input="x" * 10**6, check=True)
    assert _member(db1)["dbSize"] > 35e6
    _etcdctl(db1, "compact", str(_member(db1)["header"]["revision"]), check=True)
    # etcd counts freed pages only at its next writes.
    until("the defragmentation", lambda: _etcdctl(db1, "put", "filler", "") and all(_member(host)["dbSize"] < 1e7 for host in (db1, db2, db3)))
    before = (certificate := db3.file("/etc/quorate/plane/etcd/cert.pem")).read_text()
    site.follow("operate/certificates.md", "After expiry")
    assert certificate.read_text() != before
    site.healthy()


def planes(site):
    """Any one host may be lost, with whatever it leads."""
    db1, db2, db3 = site.boot(db1=1, db2=2, db3=3)
    _install(site, writer := _existing_server(site, db1, at_once=True))
    assert _etcdctl(db2, "get", "/", holder="agent").returncode != 0
    db2.run("runuser -u postgres cat /etc/quorate/plane/etcd/key.pem || runuser -u quorate cat /etc/quorate/agent/key.pem", expected=1)
    for host in (db1, db3, db2):
        _make_primary(site, host)
        since = int(time.time()) + 1
        _lead_etcd(site, leader := _leader_besides(site, host))
        assert "cannot take over: " not in leader.run(f"journalctl -p warning -u quorate-plane --since @{since}")
        _cut(site, host, writer, "the primary", 7)
    _make_primary(site, leader := _leader_besides(site, site.healthy()))
    _lead_etcd(site, leader)
    assert [plane["name"] for plane in db1.status()["planes"] if plane["role"] == "leader"] == [leader.name]
    _cut(site, leader, writer, "the primary that led the planes and etcd", 16)
    _make_primary(site, db1)
    _leader_besides(site, db1)
    db2.cut()
    [db2] = site.boot(db2=12)
    _await_failure(db1, "db2")
    site.follow("operate/hosts.md", "Replacing a host")
    site.healthy()
    assert len(json.loads(_etcdctl(db2, "member", "list").stdout)["members"]) == 3
    _maintain_etcd(site)
    db1.run("quorate reset-limits --reason test")
    _cut(site, db1, later := Writer("10.0.0.1,10.0.0.12,10.0.0.3", at_once=True), "with the new host", 16)
    for one in (writer, later):
        one.check(site.healthy())
    db1.run("quorate audit verify")


def asynchronous(site):
    """Two databases and a witness, with `accept_estimated_loss`."""
    vote, db1, db2 = site.boot(vote=3, db1=1, db2=2)
    writer = _existing_server(site, db1, at_once=True)
    db1.run(r"""apt-get install -y ./quorate_*.deb
        quorate init --cluster orders --user oncall --out o --planes 3 --node db1=10.0.0.1 --node db2=10.0.0.2 --witness vote=10.0.0.3
        sed -i 's/^synchronous_standbys: 1/synchronous_standbys: 0/' o/shared/cluster.yaml o/nodes/*/cluster.yaml
        for host in 2 3; do scp -qr o quorate_*.deb 10.0.0.$host:; done""")
    assert "apt install etcd-server" in db1.run("quorate install o/nodes/db1 --yes", expected=3)
    for host in (vote, db2, db1):
        host.run(f"apt-get install -y ./quorate_*.deb etcd-server && quorate install o/nodes/{host.name} --yes --move-data")
    vote.exports = ["export QUORATE_IDENTITY=o/users/oncall"]
    vote.run("echo 'accept_estimated_loss: {max_lag: 5s, max_lag_bytes: 16MiB}' >>o/shared/cluster.yaml")
    vote.run("quorate config apply o/shared --reason test")
    _leader_besides(site, db1)

    def die_after_partition(primary, standby, seconds):
        writer.longest_gap()
        primary.run(f"ip route add blackhole {standby.address}")
        end = time.monotonic() + seconds
        until("writes that no standby has", lambda: writer.times[-1] > end)
        assert "primary_failed" not in _codes(vote)
        primary.cut()

    die_after_partition(db1, db2, 2)
    _gap("a lag within the limits", writer, 16)
    incident = lambda: next(iter(vote.status().get("incidents", {}).get("recent", [])), {})
    loss = until("the assessment", lambda: incident().get("loss"))
    assert loss["account"] == "unknown" and 0 < loss["estimate"]["lag"] <= 5e9, loss
    vote.run("quorate status")
    db1.boot()
    [(_, directory)] = until("the saved WAL", lambda: incident().get("saved_wal"))
    lost = set(writer.acknowledged) - set(map(int, db2.sql("SELECT id FROM orders", "shop").split()))
    assert 0 < len(lost) <= incident()["diverged"][0][1]["commits"] and any(db1.file(directory).iterdir())
    assert "commits (measured)" in vote.run("quorate status")
    print(f"    {len(lost)} writes lost; estimated {loss['estimate']}, measured {incident()['diverged']}", flush=True)
    for number in lost:
        writer.acknowledged.remove(number)

    print("  The primary reaches only the witness for a minute, and dies", flush=True)
    _make_primary(site, db2)
    # The plane that is cut off with the standby must not count as a second observer.
    while (leader := _leader_besides(site, db2)) is not db1:
        for host, verb in ((db2, "stop"), (leader, "restart"), (db2, "start")):
            host.run(f"systemctl {verb} quorate-plane")
    die_after_partition(db2, db1, 60)
    until("the refusal", lambda: "accept_estimated_loss allows" in json.dumps(vote.status()))
    vote.run("quorate status; quorate why")
    assert db1.sql("SELECT pg_is_in_recovery()") == "t"
    db2.boot()
    writer.check(site.healthy())


def _is_admitted(host):
    try:
        return bool(connect(host.address))
    except psycopg2.OperationalError:
        return False


def _change_rules(site, operator, primary):
    print("  Access rules", flush=True)
    def apply(rule, expected=0):
        return operator.run(f"sed -i /^pg_hba/d o/shared/cluster.yaml && echo 'pg_hba: [{rule}]' >>o/shared/cluster.yaml\n"
                            "quorate config apply o/shared --reason test", expected)
    assert "ssl_ca_file" in apply("hostssl shop app all cert", expected=3)
    primary.run(f"chmod 555 {site.etc}")
    apply("host all all all reject, host replication all all reject")
    until("the finding", lambda: "access_rules_stale" in _codes(operator))
    primary.run(f"echo 'host all all 10.9.9.9 md5' >>{site.etc}/pg_hba.conf && chmod 755 {site.etc}")
    until("the invalid line", lambda: "keeps its old rules" in json.dumps(operator.status()))
    primary.run(f"sed -i /10.9.9.9/d {site.etc}/pg_hba.conf")
    until("the rejection", lambda: not _is_admitted(primary))
    _make_primary(site, site.hosts["db2"])
    apply("host shop app samenet md5")
    until("the admission", lambda: _is_admitted(site.hosts["db2"]))


def mishaps(site):
    """Mistakes and interruptions, with a slow clone and a witness."""
    vote, db1, db2 = site.boot(vote=3, db1=1, db2=2)
    writer = _existing_server(site, db1)
    db1.run("""apt-get install -y ./quorate_*.deb
        quorate init --cluster orders --user oncall --out o --node db1=10.0.0.1 --node db2=10.0.0.2 --witness vote=10.0.0.3
        echo '  clone_max_mb_s: 2' >>o/nodes/db2/agent.yaml
        for host in 2 3; do scp -qr o quorate_*.deb 10.0.0.$host:; done""")
    db2.run("apt-get install -y ./quorate_*.deb")
    assert "has the address of db1" in db1.run("quorate install o/nodes/db2 --yes --move-data", expected=3)
    before = db2.run(state := f"find /etc -type f | sort | xargs cat | cksum; cat {site.data}/postmaster.pid")
    db2.run("quorate install o/nodes/db2 --dry-run --yes --move-data")
    db2.run("quorate install o/nodes/db2 --yes", expected=3)
    db2.run("quorate install o/nodes/db2 --move-data", expected=3, answers=[(r"\[y/N\] ", "")])
    db2.run("""cp -a o/nodes/db2 unit && echo 'routes: [{name: r, nodes: [db2], client: {address: "127.0.0.1:5000"}, haproxy:
        {socket: /run/h.sock, backend: b, state_file: /etc/systemd/system/ssh.service.d/state}}]' >>unit/cluster.yaml""")
    assert "install -d" in db2.run("quorate install unit --yes --move-data", expected=3)
    for target in ("/usr/share", "/var/cache/man"):
        db2.run(f"""cp -aT o/nodes/db2 linked && sed -i 's|{site.data}|&.link|' linked/agent.yaml
            runuser -u postgres -- ln -sfT {target} {site.data}.link""")
        assert "belongs to another user" in db2.attempt("quorate install linked --dry-run")[1]
    assert db2.run(state) == before

    print("  The primary first, and interruptions", flush=True)
    assert "for the other agents" in db1.run("timeout --foreground 12 quorate install o/nodes/db1 --yes", expected=124)
    _gap("waiting for the others", writer, 3)
    db1.run(f"systemctl stop postgresql@{site.version}-main")
    assert "start it with its own unit" in db1.run("quorate adopt", expected=3)
    db1.run(f"systemctl start postgresql@{site.version}-main")
    db2.run("for n in $(seq 1 60); do timeout --foreground -sKILL ${n}e-1 quorate install o/nodes/db2 --yes --move-data && exit; done")
    vote.run("apt-get install -y --no-install-recommends ./quorate_*.deb && quorate install o/plane --yes && quorate status")
    vote.run("quorate install o/nodes/vote --yes")
    vote.exports = ["export QUORATE_IDENTITY=o/users/oncall"]
    db1.sql("CREATE ROLE quorate_replication LOGIN SUPERUSER PASSWORD 'earlier'")
    db1.run(f"sed -i /10.0.0.2/d {site.etc}/pg_hba.conf && chown root {site.etc}/pg_hba.conf")
    refusal = " ".join(db1.attempt("quorate install o/nodes/db1 --yes")[1].split())
    assert all(words in refusal for words in ("was not restarted", "drop the role", "cannot be replaced")), refusal
    db1.sql("DROP ROLE quorate_replication")
    db1.run(f"chown postgres {site.etc}/pg_hba.conf")
    db1.run("systemd-run quorate install /root/o/nodes/db1 --yes")
    for fault in (db1.reboot, writer.longest_gap):
        until("the first clone", lambda: "not_protected_yet" in _codes(vote))
        writer.longest_gap()
        assert "no protection yet" in vote.run("quorate status").lower()
        fault()
    assert "MiB/s" in db1.run("quorate install o/nodes/db1")
    _gap("the clone", writer, 3)
    site.healthy()

    print("  Protection does not end again", flush=True)
    db2.run("sed -i /clone_max/d /etc/quorate/agent.yaml")
    db2.power_off()
    db1.reboot()
    count = len(writer.acknowledged)
    db1.run("quorate install o/nodes/db1")
    until("commits to wait", lambda: "commits_blocked" in _codes(vote))
    assert len(writer.acknowledged) == count
    db2.boot()
    _change_rules(site, vote, site.healthy())

    print("  The first primary's host is rebuilt from its first files", flush=True)
    db1.cut()
    [db1] = site.boot(db1=1)
    vote.run("scp -qr o quorate_*.deb 10.0.0.1:")
    assert "readmit db1" in db1.run("apt-get install -y ./quorate_*.deb && quorate install o/nodes/db1", answers=ANSWERS)
    # Its agent starts Debian's empty cluster, which is then moved away under it.
    db1.run(f"systemctl stop quorate-agent && rmdir {site.data} && mv {site.data}.before-quorate {site.data}")
    db1.run("systemctl start quorate-agent")
    until("the empty cluster", lambda: db1.attempt("pg_isready")[0] == 0)
    vote.run("systemd-run quorate node readmit db1 --identity /root/o/users/oncall")
    until("the advice", lambda: "move it away" in json.dumps(vote.status()))
    db1.run(f"mv {site.data} {site.data}.empty")
    _make_primary(site, db1)
    vote.run("quorate reload --reason test")
    writer.longest_gap()
    _replace_plane(site, db1, writer)
    writer.check(db2)


def _replace_plane(site, operator, writer):
    """The steps of docs/respond/recovery.md, for a host that also had the witness."""
    print("  Replacing the only plane", flush=True)
    site.hosts["vote"].cut()
    [vote] = site.boot(vote=3)
    operator.exports = ["export QUORATE_IDENTITY=o/users/oncall"]
    operator.run("""quorate config export current
        rm -f o/plane/rbac.yaml
        cp current/*.yaml o/plane/
        cp o/authority/ca.pem o/plane/plane/
        quorate pki renew o/plane --dir o
        scp -qr quorate_*.deb o/plane o/nodes/vote 10.0.0.3:""")
    vote.run("apt-get install -y --no-install-recommends ./quorate_*.deb && quorate install plane --yes")
    until("the new plane", lambda: "audit_broken" in _codes(operator))
    operator.run("quorate config apply current --reason test")
    vote.run("quorate install vote --yes")
    operator.run("quorate node readmit vote")
    operator.run("quorate audit accept-loss --reason test")
    site.healthy()
    _gap("the new plane", writer, 3)
    operator.run("quorate switchover --to db2 --confirm db1 --reason test")
    writer.longest_gap()


def patroni(site):
    """A takeover from Debian's Patroni, set up as its README.Debian says."""
    db1, *_ = hosts = site.boot(db1=1, db2=2, db3=3)
    db1.run("""echo 'ETCD_LISTEN_CLIENT_URLS=http://10.0.0.1:2379
        ETCD_ADVERTISE_CLIENT_URLS=http://10.0.0.1:2379' >/etc/default/etcd
        apt-get install -y -o Dpkg::Options::=--force-confold etcd-server""")
    for host in hosts:
        host.run(f"""echo 'create_main_cluster = false' >>/etc/postgresql-common/createcluster.conf
            apt-get install -y postgresql patroni python3-etcd
            echo 'etcd3: {{host: "10.0.0.1:2379"}}' >/etc/patroni/dcs.yml
            sed -i -e 's/^#\\( *- host .*all.*@NETWORK@\\)/\\1/' -e 's/^\\( *\\)loop_wait:.*/\\1loop_wait: 2\\n\\1synchronous_mode: true/' /etc/patroni/config.yml.in
            pg_createconfig_patroni --hostip={host.address} --network=10.0.0.0/24 --port=5432 {site.version} main
            mv /etc/patroni/{site.version}-main.yml /etc/patroni/config.yml
            systemctl enable --now patroni""")
        until("Patroni's server", lambda: host.attempt("pg_isready")[0] == 0)
    until("Patroni's standbys", lambda: "Sync Standby" in (members := db1.attempt("patronictl -c /etc/patroni/config.yml list")[1])
          and len(re.findall("running|streaming", members)) == 3)
    db1.sql(SCHEMA)
    site.give_package(*hosts)
    writer = Writer(EVERY_HOST)
    site.follow("start/moving.md", "From Patroni")
    _gap("the installation", writer, 3)
    assert "Patroni manages" in db1.run("quorate adopt --begin db1", expected=3)
    site.follow("start/moving.md", "Taking over")
    _gap("the takeover", writer, 10)
    for host in hosts:
        _make_primary(site, host)
        host.reboot()
        _gap(f"reboot of {host.name}", writer, 10)
        assert host.run(f"systemctl is-active patroni postgresql@{site.version}-main", expected=3).split() == ["inactive"] * 2
    writer.check(site.healthy())


def redis(site):
    """Debian's Redis, which listens only on loopback, becomes a cluster."""
    r1, *_ = hosts = site.boot(r1=1, r2=2, r3=3)
    r1.run("""apt-get install -y redis-server
        echo secret >redis.password
        printf 'requirepass secret\\nuser app on >own ~* +@all -@admin\\n' >>/etc/redis/redis.conf
        systemctl restart redis-server
        redis-cli -a secret rpush orders before""")
    site.give_package(r1)
    site.follow("start/redis.md", "Installing")
    assert site.healthy(besides=()) is r1 and UNCHANGED in r1.run("quorate install cache/nodes/r1")
    client = lambda host: Redis(host.address, username="app", password="own", decode_responses=True)
    for host in hosts:
        _make_primary(site, host)
        client(host).rpush("orders", host.name)
        host.reboot()
    assert client(site.healthy()).lrange("orders", 0, -1) == ["before", "r1", "r2", "r3"]


def _object_store(site):
    (home := site.work / "minio").mkdir(exist_ok=True)
    if not (home / "data").exists():
        (home / "data/orders").mkdir(parents=True)
        run(*f"""openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=s3.example.com -addext subjectAltName=DNS:s3.example.com
            -keyout private.key -out public.crt""".split(), cwd=home)
    return subprocess.Popen([os.environ["MINIO"], "server", "--quiet", "--certs-dir", home, "--address", f"{CLIENT}:443", home / "data"],
                            env={"HOME": home, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_ROOT_USER": "ACCESS_KEY",
                                 "MINIO_ROOT_PASSWORD": "SECRET_KEY"})


def _rebuild(site, host, repository):
    since = int(time.time())
    host.run(f"systemctl stop quorate-agent; pg_ctlcluster --skip-systemctl-redirect {site.version} main stop; rm -r {site.data}/*")
    host.run("systemctl start quorate-agent")
    until(f"{host.name} to be rebuilt", lambda: host.attempt("pg_isready")[0] == 0, 300)
    log = host.run(f"journalctl -u quorate-agent --since @{since}")
    assert f"from {repository}" in log and "cloning" not in log, log


def repositories(site):
    """An encrypted repository in an object store, beside a local one."""
    store, (db1, db2, db3) = _object_store(site), site.boot(db1=1, db2=2, db3=3)
    writer = _existing_server(site, db1, at_once=True)
    db1.run("""apt-get install -y ./quorate_*.deb
        quorate init --cluster orders --user oncall --out o --planes 3 --node db1=10.0.0.1 --node db2=10.0.0.2 --node db3=10.0.0.3 \\
            --region east=db1 --region west=db2 --region north=db3
        echo 'backup: {stanza: orders, rebuild_standbys: true, repositories: {repo1: east, repo2: west},
            verify_database: shop, verify_query: "SELECT count(*) > 0 FROM public.orders"}' | tee -a o/shared/cluster.yaml o/nodes/*/cluster.yaml
        for host in 2 3; do scp -qr o quorate_*.deb 10.0.0.$host:; done""")
    for host in (db3, db2, db1):
        host.run(f"apt-get install -y ./quorate_*.deb etcd-server pgbackrest && echo '{CLIENT} s3.example.com' >>/etc/hosts")
        host.file("/etc/ssl/s3.crt").write_text((site.work / "minio/public.crt").read_text())
        host.file("/etc/pgbackrest.conf").write_text(re.search(r"```ini\n(.*?)```", (ROOT / "docs/operate/backups.md").read_text(), re.S)[1])
        host.run(f"quorate install o/nodes/{host.name} --yes --move-data")
        host.exports = ["export QUORATE_IDENTITY=o/users/oncall"]
    print(f"  {db1.run('pgbackrest version').strip()}", flush=True)
    db1.run("quorate backup run --type full")
    site.healthy()
    assert b"backrest-format" not in next(site.work.glob("minio/data/**/backup.info/xl.meta")).read_bytes()

    print("  A failover, a rebuild in each region, and a verification", flush=True)
    db1.cut()
    _gap("the failover", writer, 20)
    db1.boot()
    _make_primary(site, db3)
    for host, repository in ((db1, "repo1"), (db2, "repo2")):
        _rebuild(site, host, repository)
        site.healthy()
    assert " ".join(db1.run("quorate backup verify").split()).count("the query returned t") == 2
    assert "a recent backup is in" in db1.run("quorate report --output json")

    for fault in (signal.SIGSTOP, signal.SIGKILL):
        print(f"  The object store gets {fault.name}", flush=True)
        store.send_signal(fault)
        began, result = time.time(), " ".join(db1.run("quorate backup run", expected=5).split())
        label = re.search(r"repo1: made backup ([\w-]+)", result)[1]
        print(f"    repo1 had its backup after {(site.work / 'repository/backup/orders' / label).stat().st_mtime - began:.0f} s", flush=True)
        assert label in db1.attempt("quorate backup list")[1]
        until("the finding", lambda: "repo2 cannot be used" in json.dumps(db1.status()))
    _rebuild(site, db2, "repo1")
    assert "the query returned t" in " ".join(db1.run("quorate backup verify", expected=5).split())
    _object_store(site)
    until("the backlog to be archived", lambda: db3.sql("SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'") == "0")

    print("  A restore from the object store alone, across both role changes", flush=True)
    acknowledged, target = writer.acknowledged[:], int(time.time()) + 2
    until("the target time", lambda: time.time() > target + 1)
    db3.sql("DROP TABLE history", "shop")
    writer.addresses = ""
    db3.run("mv /var/lib/pgbackrest/{backup,archive} /root")
    db1.run(f"quorate restore --to-time {time.strftime('%FT%TZ', time.gmtime(target))} --reason test --confirm db3")
    writer.acknowledged = acknowledged
    writer.check(site.hosts[until("the restored primary", lambda: db1.status().get("primary"))])
