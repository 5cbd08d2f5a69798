"""Installs a setup on its hosts, and operates it through the command line."""
import json
import shutil
import subprocess
import time
from pathlib import Path

from hosts import NETWORK, USER, Host, create_network, shell
from setups import LEASE_S

CLUSTER = "campaign"
VIRTUAL_IP = f"{NETWORK}.100"
PROXY_PORT = 6432


def write(path, contents):
    """JSON is also YAML."""
    path.write_text(contents if isinstance(contents, str) else json.dumps(contents, indent=1))


class Installation:
    schema = ("CREATE TABLE writes (id int); CREATE TABLE bulk (filler text); "
              "ALTER TABLE bulk ALTER filler SET STORAGE PLAIN; GRANT INSERT ON writes, bulk TO application")
    settings = "listen_addresses = '*'\nshared_buffers = 16MB\n"
    # Further arguments of every command.
    selection = ()
    host_class = Host

    def __init__(self, setup, directory, program):
        self.setup, self.directory, self.program = setup, directory, program
        create_network()
        self.hosts = {name: self.host_class(name, number, directory) for number, name in enumerate(setup.hosts, 1)}
        self.planes = [f"{host.address}:7430" for host in self.running("plane")]
        self.policy = {"policy_id": "p", "name": "p", "strategy": "automatic", "min_healthy_nodes": 1, "stabilise_s": 2}
        if self.running("redis-server"):
            self.policy["redis"] = {"accept_unknown_loss": True}
        self.identity = directory / "init/users/operator"
        self.shared = directory / "init/shared"
        self.write_shared_files()
        for service in ["etcd", "pgbouncer", "haproxy", "agent", "plane"]:
            for host in self.running(service):
                host.services[service] = getattr(self, f"configure_{service}")(host)
        shell(f"chown -R {USER} {directory}")
        for host in self.first_primaries():
            self.create_database(host)
        self.start()

    def running(self, program):
        return [self.hosts[name] for name in self.setup.running(program)]

    def first_primaries(self):
        return self.running("postgres")[:1]

    def programs(self):
        return max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent

    def start(self):
        for host in self.hosts.values():
            host.start()

    def quorate(self, *arguments):
        command = ["timeout", "120", self.program, *arguments, *self.selection, "--identity", self.identity]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        assert "Usage:" not in done.stderr, done.stderr
        if arguments[0] != "status":
            self.log(f"quorate {' '.join(arguments)}: exit {done.returncode} {done.stderr[-500:].strip()}")
        return done

    def log(self, text):
        with open(self.directory / "round.log", "a") as log:
            print(time.strftime("%T", time.gmtime()), *self.selection[1:], text, file=log)

    def endpoints(self):
        """Where applications connect to PostgreSQL. Without a route, they try every node."""
        if self.setup.has_virtual_ip:
            return [(VIRTUAL_IP, 5432)]
        proxies = [(host.address, PROXY_PORT) for host in self.running("pgbouncer") + self.running("haproxy")]
        return proxies or [(host.address, 5432) for host in self.running("postgres")]

    def routes(self):
        client = {"address": f"127.0.0.1:{PROXY_PORT}", "user": "route"}
        for kind, settings in [
            ("pgbouncer", {"file": "disk/databases.ini", "databases": {"postgres": "dbname=postgres"}}),
            ("haproxy", {"socket": "haproxy.sock", "backend": "primary", "state_file": "disk/haproxy.state"}),
        ]:
            if nodes := self.setup.running(kind):
                yield {"name": kind, "nodes": nodes, "client": client, kind: settings}
        if self.setup.has_virtual_ip:
            yield {"name": "address", "client": client | {"address": f"{VIRTUAL_IP}:5432"},
                   "virtual_ip": {"address": VIRTUAL_IP, "interface": "eth0"}}

    def write_shared_files(self):
        agents, setup = self.running("agent"), self.setup
        # Only the certificates, the allowlist and the operator's key are taken from `init`.
        listed = " ".join(f"--node {host.name}={host.address}" for host in agents) + " --planes 3" * setup.has_own_etcd
        shell(f"{self.program} init --cluster {CLUSTER} --user operator {listed} --data-dir /d --socket-dir /s --out init",
              cwd=self.directory, capture_output=True)
        write(self.identity / "identity.yaml", {
            "name": "operator", "plane": self.planes, "agents": {host.name: f"{host.address}:7420" for host in agents}})
        nodes = [{"node_id": host.name, "hostname": host.address, "region": setup.region_of(host.name),
                  "role": "secondary" if host in self.running("guard") else "witness"} for host in agents]
        nodes[0]["role"] = "primary"
        cluster = {"cluster_id": CLUSTER, "name": CLUSTER, "environment": "LAB", "lease_ms": LEASE_S * 1000,
                   "regions": list(setup.regions) or ["local"], "nodes": nodes, "routes": list(self.routes())}
        if repository := self.hosts.get("repository"):
            cluster["backup"] = {"stanza": CLUSTER, "config": "pgbackrest.conf"}
            for host in agents:
                write(host.files / "pgbackrest.conf", f"[global]\nrepo1-path={repository.disk}\n"
                      f"lock-path={host.files}/lock\nlog-level-file=off\nstart-fast=y\ncompress-type=lz4\n")
        for host in self.hosts.values():
            write(host.files / "cluster.yaml", cluster | setup.keys)
            shutil.copy(self.directory / "init/shared/allowlist.yaml", host.files)
        self.write_policy()
        self.cluster = cluster | setup.keys

    def revise(self):
        """Edits the files for `config apply`, so that every route's worker is replaced."""
        self.cluster["nodes"][0]["capacity"] = self.cluster["nodes"][0].get("capacity", 100) + 1
        self.cluster["routes"] = [route | {"timeout_s": route.get("timeout_s", 10) + 1} for route in self.cluster.get("routes", [])]
        write(self.shared / "cluster.yaml", self.cluster)
        write(self.shared / "policy.yaml", self.policy)

    def revision_differences(self):
        """In a healthy cluster, every agent has stored the same revisions."""
        stored = {host.name: sorted(file.name for file in host.disk.glob("agent/revisions/*.json")) for host in self.running("agent")}
        return [("truthful/revision", str(stored))] if len(set(map(tuple, stored.values()))) > 1 else []

    def write_policy(self):
        for host in self.hosts.values():
            write(host.files / "policy.yaml", self.policy)

    def configure_quorate(self, host, name, certificates, keys):
        shared = {file: f"{file}.yaml" for file in ["cluster", "policy", "allowlist"]}
        tls = {file: f"../init/{certificates}/{name}/{file}.pem" for file in ["ca", "cert", "key"]}
        write(host.files / f"{name}.yaml", shared | {"state_dir": f"disk/{name}", "tls": tls, "accept_revisions": True} | keys)
        return [self.program, name, "--config", host.files / f"{name}.yaml"]

    def configure_agent(self, host):
        servers = {}
        if host in self.running("postgres"):
            servers["postgres"] = {"data_dir": "disk/data", "socket_dir": "socket", "log_file": "postgres.log",
                                   "bin_dir": str(self.programs())}
        if host in self.running("redis-server"):
            write(host.files / "redis.conf", "bind 0.0.0.0\nprotected-mode no\n")
            servers["redis"] = {"data_dir": "disk/redis", "config_file": "redis.conf"}
        keys = {"node_id": host.name, "listen": "0.0.0.0:7420", "plane": self.planes,
                "resource": "+".join(servers) or "none"}
        if "redis" in servers:
            keys["sentinel"] = {"listen": "0.0.0.0:26379"}
        return self.configure_quorate(host, "agent", f"nodes/{host.name}", keys | servers)

    def configure_plane(self, host):
        keys = {"listen": "0.0.0.0:7430", "region": self.setup.region_of(host.name)}
        if self.setup.has_own_etcd:
            tls = {file: f"plane/etcd/{file}.pem" for file in ["ca", "cert", "key"]}
            own = {"name": host.name, "member": "etcd.yaml", "endpoints": ["https://127.0.0.1:7440"], "compact": False}
            return self.configure_quorate(host, "plane", f"nodes/{host.name}", keys | {"host": host.address, "store": {"etcd": own | tls}})
        if endpoints := [f"https://{member.address}:2379" for member in self.running("etcd")]:
            tls = {file: f"../init/plane/plane/{file}.pem" for file in ["ca", "cert", "key"]}
            keys["store"] = {"etcd": {"name": host.name, "endpoints": endpoints} | tls}
        return self.configure_quorate(host, "plane", "plane", keys)

    def configure_etcd(self, host):
        if self.setup.has_own_etcd:
            shutil.copytree((own := self.directory / "init/nodes" / host.name) / "plane", host.files / "plane")
            write(host.files / "etcd.yaml", (own / "etcd.yaml").read_text().replace("/var/lib/quorate-etcd", "disk/etcd"))
            return [self.program, "store", "member", "--config", "plane.yaml"]
        shell(f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout etcd.key -out etcd.pem \
            -subj /CN=etcd -CA ../init/authority/ca.pem -CAkey ../init/authority/ca.key \
            -addext subjectAltName=IP:{host.address} -addext basicConstraints=CA:false""",
              cwd=host.files, capture_output=True)
        members = ",".join(f"{member.name}=http://{member.address}:2380" for member in self.running("etcd"))
        client, peer = f"https://{host.address}:2379", f"http://{host.address}:2380"
        return f"""etcd --name {host.name} --data-dir disk/etcd --initial-cluster {members}
            --listen-client-urls {client} --advertise-client-urls {client} --cert-file etcd.pem --key-file etcd.key
            --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}""".split()

    def configure_pgbouncer(self, host):
        write(host.disk / "databases.ini", "")
        write(host.files / "users.txt", '"route" ""\n"application" ""\n')
        write(host.files / "pgbouncer.ini", "\n".join([
            "[databases]", "%include disk/databases.ini", "[pgbouncer]", "listen_addr = *", "unix_socket_dir =",
            f"listen_port = {PROXY_PORT}", "auth_type = trust", "auth_file = users.txt", "admin_users = route",
            "pool_mode = transaction", "server_login_retry = 0.05", "log_connections = 0", "log_disconnections = 0"]))
        return ["pgbouncer", "pgbouncer.ini"]

    def configure_haproxy(self, host):
        write(host.files / "haproxy.cfg", "\n".join([
            "global", f"stats socket {host.files}/haproxy.sock level admin", "maxconn 200", "listen primary",
            f"bind :{PROXY_PORT}", "mode tcp", "retries 0", "timeout connect 2s", "timeout client 1m", "timeout server 1m",
            "load-server-state-from-file local", f"server-state-file-name {host.disk}/haproxy.state",
            *(f"server {node.name} {node.address}:5432 disabled" for node in self.running("postgres")), ""]))
        return ["haproxy", "-db", "-f", "haproxy.cfg"]

    def create_database(self, host):
        programs, data = self.programs(), host.disk / "data"
        schema = f"CREATE USER route; CREATE USER application; {self.schema}"
        shell(f"""{programs}/initdb --auth=trust --no-sync --data-checksums --wal-segsize=1 {data}
            echo '{schema}' | {programs}/postgres --single -D {data} postgres
            echo 'host all,replication all {NETWORK}.0/24 trust' >>{data}/pg_hba.conf""",
              user=USER, cwd="/", capture_output=True)
        settings = self.settings
        if "repository" in self.hosts:
            tool = f"pgbackrest --config=$HOME/pgbackrest.conf --stanza={CLUSTER} --pg1-path=$DISK/data"
            settings += (f"archive_mode = on\narchive_timeout = 5s\narchive_command = '{tool} archive-push %p'\n"
                         f"restore_command = '{tool} archive-get %f %p'\n")
        with open(data / "postgresql.conf", "a") as file:
            file.write(settings)
