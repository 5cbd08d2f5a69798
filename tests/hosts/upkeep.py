"""The tasks of a cluster's owner, on a server with a history, and under an approval workflow."""
import json
import re
import subprocess

from machines import until
from walks import _codes, _existing_server, _gap, _leader_besides

DBA = "--identity orders/users/dba"
RBAC = "rbac: {approval_workflows: {manual_failover: {required_approvers: 1, allowed_roles: [approver], timeout_sec: 600}}}"
PORTS = (7420, 7430, 7440, 7441)


def _grown_server(site, host):
    """It has its own locales, a tablespace, pg_cron and a separate WAL directory."""
    writer = _existing_server(site, host, at_once=True)
    host.run(f"""apt-get install -y postgresql-{site.version}-cron
        printf 'de_DE.UTF-8 UTF-8\\nsv_SE.UTF-8 UTF-8\\n' >>/etc/locale.gen && locale-gen
        printf "shared_preload_libraries = 'pg_stat_statements,pg_cron'\\nmax_connections = 300\\nmax_prepared_transactions = 5\\n" >{site.etc}/conf.d/own.conf
        install -d -o postgres -m 700 /srv/fast
        systemctl stop postgresql@{site.version}-main
        mv {site.data}/pg_wal /srv/wal && ln -s /srv/wal {site.data}/pg_wal
        systemctl start postgresql@{site.version}-main""")
    host.sql(r"""CREATE EXTENSION pg_cron; CREATE TABLESPACE fast LOCATION '/srv/fast';
        CREATE DATABASE german TEMPLATE template0 ENCODING utf8 LOCALE 'de_DE.UTF-8';
        \c shop
        ALTER TABLE history SET TABLESPACE fast;
        \c german
        CREATE COLLATION swedish (locale = 'sv_SE.UTF-8'); CREATE TABLE names AS SELECT unnest('{ö,z}'::text[]) COLLATE swedish AS name;""")
    writer.longest_gap()
    return writer


def _is_complete(site, host):
    assert len(site.hints[host.name]) == 5, site.hints
    assert host.run(f"readlink {site.data}/pg_wal").strip() == "/srv/wal"
    assert host.sql("SELECT name FROM names ORDER BY 1", "german").split() == ["z", "ö"]


def _old_habits(site, host):
    before = host.sql(started := "SELECT pg_postmaster_start_time()")
    assert "quorate-node-restart" in host.attempt(f"pg_ctlcluster {site.version} main restart")[1]
    host.run("systemctl restart postgresql")
    until("the message", lambda: "quorate node restart" in host.run("systemctl status --full postgresql"))
    host.run(f"apt-get install -y --reinstall postgresql-{site.version}")
    assert host.sql(started) == before


def _approved(host, command, demoted):
    digest = json.loads(host.attempt(f"{command} >/dev/null 2>&1 </dev/null || true; quorate approvals --output json")[1])["request"]["plan"]
    host.run(f"quorate approve {digest} --reason agreed {DBA}")
    host.run(f"quorate execute {digest} --confirm {demoted} --reason test")


def _served(site):
    """The certificate at each port, as OpenSSL sees it."""
    def certificate(address):
        shown = subprocess.run(["openssl", "s_client", "-connect", address], stdin=subprocess.DEVNULL, capture_output=True,
                               text=True, check=False)
        return re.search("-----BEGIN CERTIFICATE.*END CERTIFICATE-----", shown.stdout, re.DOTALL)[0]
    return {(host.name, port): certificate(f"{host.address}:{port}") for host in site.hosts.values() for port in PORTS}


def _renew_without_a_member(site):
    """No member may restart then, so the warning about db1's has to stay."""
    db1, _, db3 = site.hosts.values()
    db1.run(r"""cd orders/authority/etcd && own=/etc/quorate/plane/etcd && touch /tmp/index
        printf '[ca]\ndefault_ca=own\n[own]\ndatabase=/tmp/index\nserial=/tmp/serial\npolicy=any\ncopy_extensions=copy\n[any]\nCN=supplied\n' >/tmp/ca.cnf
        openssl req -new -key $own/key.pem -subj /CN=10.0.0.1 -addext subjectAltName=IP:10.0.0.1,IP:127.0.0.1 -out /tmp/csr
        openssl ca -batch -notext -config /tmp/ca.cnf -cert ca.pem -keyfile ca.key -md sha256 -rand_serial -outdir /tmp \
            -startdate 20200101000000Z -days 29 -in /tmp/csr -out $own/cert.pem""")
    until("the warning", lambda: "plane_certificate_expiring" in _codes(db1))
    db3.run("systemctl stop quorate-plane quorate-etcd")
    until("another leader", lambda: "standby_plane_unready" in _codes(db1))
    digest = json.loads(db1.run("quorate pki renew --all --dir orders --dry-run --output json"))["digest"]
    db1.run(f"quorate sign {digest} {DBA} >sign-off.json")
    db1.run("quorate pki renew --all --dir orders --reason test --signature sign-off.json", expected=6)
    db3.run("systemctl start quorate-plane quorate-etcd")
    site.healthy(besides=("plane_certificate_expiring", "flapping", "error_budget_exhausted"))
    assert "plane_certificate_expiring" in _codes(db1)


def _renew(site, writer):
    def pids():
        return [host.run("systemctl show -p MainPID quorate-agent quorate-plane") for host in site.hosts.values()]
    db1, processes = site.hosts["db1"], pids()
    first = db1.run("openssl x509 -noout -serial -in /etc/quorate/agent/cert.pem").strip().removeprefix("serial=")
    db1.run("quorate pki renew --all --dir orders --reason alone", expected=3)
    # etcd restarts only for the first.
    for _ in range(2):
        before = _served(site)
        site.follow("operate/certificates.md", "Renewal")
        assert not set(before.values()) & set(_served(site).values())
        site.healthy()
    # The primary's open connections still have its first certificate.
    site.follow("operate/certificates.md", "Revocation", names={"bob": first})
    assert site.healthy() is db1 and pids() == processes
    _gap("the renewals", writer, 3)


def _revoke(site):
    db1, _, db3 = site.hosts.values()
    issued = json.loads(db1.run("quorate pki show --dir orders --output json"))["certificates"]
    planes = [(one["serial"], "a plane uses") for one in issued if one["name"] == "plane" and not one["replaced"]]
    assert len(planes) == 3
    for name, why in (("db1", "is the primary"), ("oncall", "your own"), *planes):
        assert why in db1.run(f"quorate pki revoke {name} --dir orders --dry-run", expected=3)
    db1.run("cp -r orders/authority earlier && quorate status --identity orders/users/bob")
    site.follow("operate/certificates.md", "Revocation")
    served = _served(site)
    db3.reboot()
    site.healthy()
    assert _served(site) == served
    # It would fall back to any plane or agent that admits bob.
    db1.run("quorate status --identity orders/users/bob", expected=1)
    assert "newer revocation list" in db1.run("quorate pki renew --all --dir earlier --dry-run", expected=3)
    assert "would stay valid" in db1.run("quorate pki revoke dba --dir orders --dry-run", expected=3)
    _old_habits(site, db3)


def _lose_two_hosts(site, writer):
    db1, db2, db3 = site.hosts.values()
    db1.run("quorate reset-limits --reason test")
    _approved(db1, "quorate plan --to db2", "db1")
    _leader_besides(site, db2)
    # In this order the survivor has every commit, so any loss would be the guide's.
    db3.cut()
    writer.longest_gap()
    db2.cut()
    until("the advice", lambda: "Lost quorum" in json.dumps(db1.status()))
    # After a crash, etcd's log does not say that its last entries were committed.
    db1.run("systemctl kill --signal KILL quorate-etcd")
    site.answers = [("type [^\n]*: ", "db2")]
    for step in ("1. Start a plane", "2. Remove the lost voters", "3. Accept writes again"):
        site.follow("respond/recovery.md", step)
    _gap("two lost hosts", writer, 180)
    for name, number in (("db2", 2), ("db3", 3)):
        [host] = site.boot(**{name: number})
        site.follow("respond/recovery.md", "4. Return to three hosts", names={"db2": name, "10.0.0.2": host.address})
    site.healthy()
    _is_complete(site, host)


def _change_users(site):
    db1 = site.hosts["db1"]
    site.follow("respond/recovery.md", "An approver has left")
    db1.run(f"quorate audit {DBA}", expected=3)
    site.follow("operate/certificates.md", "Revocation", names={"users/dba": "users/lead", "bob": "dba"})
    print("  A first witness", flush=True)
    [vote] = site.boot(vote=4)
    enrol = "quorate node enrol vote=10.0.0.4 --witness --dir orders"
    digest = json.loads(db1.run(f"{enrol} --dry-run --output json 2>/dev/null"))["digest"]
    db1.run(f"""quorate sign {digest} --identity orders/users/lead >sign-off.json
        {enrol} --reason test --signature sign-off.json
        scp -qr quorate_*.deb orders/nodes/vote 10.0.0.4:""")
    vote.run("apt-get install -y --no-install-recommends ./quorate_*.deb && quorate install vote --yes")
    db1.run("quorate node add vote")


def upkeep(site):
    db1, db2, _ = site.boot(db1=1, db2=2, db3=3)
    writer, site.follows_hints = _grown_server(site, db1), True
    site.follow("start/installation.md", "From one server to a cluster", names={"--user dba": "--user dba --user bob"})
    _gap("the adoption", writer, 10)
    assert site.healthy() is db1
    _is_complete(site, db2)
    _old_habits(site, db1)
    db1.run(f"echo '{RBAC}' >orders/shared/rbac.yaml && quorate config apply orders/shared --reason approvals")

    print("  Lowering max_connections", flush=True)
    _leader_besides(site, db1)
    db1.sql("BEGIN; PREPARE TRANSACTION 'open'")
    assert "pg_prepared_xacts" in db1.run("quorate settings set max_prepared_transactions=0 --reason test --confirm db1", expected=3)
    db1.sql("COMMIT PREPARED 'open'")
    _approved(db1, "quorate settings set max_connections=120 --reason memory --confirm db1", "db1")
    assert [host.sql("SHOW max_connections") for host in site.hosts.values()] == ["120"] * 3
    _gap("the lower limit", writer, 15)
    if (primary := site.healthy()) is not db1:
        _approved(db1, "quorate plan --to db1", primary.name)
        _leader_besides(site, db1)
        writer.longest_gap()

    _renew_without_a_member(site)
    _renew(site, writer)
    _revoke(site)
    log = db1.run(audit := "quorate audit --output json")
    _lose_two_hosts(site, writer)
    _change_users(site)
    writer.check(site.healthy())
    db1.run("quorate audit verify")
    assert db1.run(audit).startswith(log) and not any("audit" in code for code in _codes(db1))
