"""The production fixture's hosts and database under Patroni. Clients reach the primary's PgBouncer through HAProxy."""
import json
import os
import subprocess

from fixture.hosts import NETWORK, comes_true, shell
from fixture.installation import CLUSTER, PROXY_PORT, VIRTUAL_IP, write
from fixture.production import DATA, PASSWORDS, WAL, Production

# The shortest timers that Patroni allows.
DYNAMIC = {"ttl": 20, "loop_wait": 1, "retry_timeout": 3, "primary_start_timeout": 0, "synchronous_mode": True,
           "postgresql": {"use_pg_rewind": True, "parameters": {"wal_level": "logical", "max_prepared_transactions": 10}}}

PGBOUNCER = f"""[databases]
shop = host=127.0.0.1 pool_mode=transaction
[pgbouncer]
listen_addr = *
listen_port = {PROXY_PORT}
unix_socket_dir = /run/postgresql
auth_type = scram-sha-256
auth_file = /etc/pgbouncer/userlist.txt
client_tls_sslmode = prefer
client_tls_ca_file = /srv/server.pem
client_tls_cert_file = /srv/server.pem
client_tls_key_file = /srv/server.key
ignore_startup_parameters = extra_float_digits
max_client_conn = 10000
server_login_retry = 0.05
"""

HAPROXY = f"""global
    maxconn 400
listen primary
    bind :{PROXY_PORT}
    mode tcp
    timeout connect 1s
    timeout check 1s
    timeout client 30m
    timeout server 30m
    option httpchk OPTIONS /primary
    default-server check port 8008 inter 250ms fall 2 rise 1 on-marked-down shutdown-sessions
"""


class Patroni(Production):
    def install(self):
        self.programs_dir, nodes = os.environ["PATRONI_BIN"], self.running("postgres")
        members = ",".join(f"{host.name}=http://{host.address}:2380" for host in nodes)
        for host in nodes:
            client, peer = f"http://{host.address}:2379", f"http://{host.address}:2380"
            host.services["store"] = f"""etcd --name {host.name} --data-dir /srv/disk/etcd --initial-cluster {members}
                --listen-client-urls {client} --advertise-client-urls {client}
                --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}""".split()
            write(host.files / "patroni.yaml", self.configuration(host))
            write(host.path("/etc/pgbouncer/pgbouncer.ini"), PGBOUNCER)
            write(host.path("/etc/pgbouncer/userlist.txt"), f'"application" "{PASSWORDS["application"]}"\n')
            host.root("systemctl restart pgbouncer")
        nodes[0].run(f"{self.programs()}/pg_ctl stop -D {DATA}")
        for host in nodes:
            host.services["patroni"] = [f"{self.programs_dir}/patroni", "/srv/patroni.yaml"]
            host.start()
            assert comes_true(self.primary, 90, every=1), "Patroni has no leader"
        proxy = self.hosts["repository"]
        write(proxy.files / "haproxy.cfg", HAPROXY + "".join(f"    server {host.name} {host.address}:{PROXY_PORT}\n" for host in nodes))
        shell(f"ip -n {proxy.name} address add {VIRTUAL_IP}/24 dev eth0")
        proxy.services["haproxy"] = ["haproxy", "-db", "-f", "/srv/haproxy.cfg"]
        proxy.start()

    def configuration(self, host):
        login = {"username": "postgres", "password": PASSWORDS["postgres"], "sslmode": "require"}
        rules = ["local all,replication postgres peer", f"host all,replication all {NETWORK}.0/24 scram-sha-256",
                 "host all,replication all 127.0.0.1/32 scram-sha-256"]
        return {
            "scope": CLUSTER, "name": host.name, "bootstrap": {"dcs": DYNAMIC}, "watchdog": {"mode": "off"},
            "restapi": {"listen": f"{host.address}:8008", "connect_address": f"{host.address}:8008"},
            "etcd3": {"hosts": [f"{member.address}:2379" for member in self.running("postgres")]},
            "postgresql": {"listen": "*:5432", "connect_address": f"{host.address}:5432", "data_dir": DATA,
                           "bin_dir": str(self.programs()), "pgpass": "/srv/patroni.pgpass", "use_unix_socket": True,
                           "parameters": {"unix_socket_directories": "/run/postgresql"}, "basebackup": {"waldir": WAL, "checkpoint": "fast"},
                           "authentication": {"superuser": login, "replication": login}, "pg_hba": rules},
        }

    def patronictl(self, *words):
        command = [f"{self.programs_dir}/patronictl", "--config-file", self.hosts["db1"].files / "patroni.yaml", *words]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def members(self):
        return json.loads(self.patronictl("list", "--format", "json").stdout or "[]")

    def named(self, role):
        return next((member["Member"] for member in self.members() if member["Role"] == role), None)

    def primary(self):
        return self.named("Leader")

    def is_healthy(self):
        members = self.members()
        return (sorted((member["Role"], member["State"]) for member in members)
                == [("Leader", "running"), ("Replica", "streaming"), ("Sync Standby", "streaming")]
                and not any(member.get("Pending restart") for member in members))

    def prepare(self, event):
        """Any state is as good as another."""

    def switchover(self):
        self.patronictl("switchover", CLUSTER, "--candidate", self.named("Sync Standby"), "--force").check_returncode()

    def restart(self, *options):
        self.patronictl("restart", CLUSTER, "--force", *options).check_returncode()

    def set(self, setting):
        self.patronictl("edit-config", "--force", f"--pg={setting}").check_returncode()
        assert comes_true(lambda: all(member.get("Pending restart") for member in self.members()), 30), "no restart is pending"
        self.restart("--pending")
