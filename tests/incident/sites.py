"""The three clusters on which generated incidents are staged. Each node is a host with its own network and volumes."""
import contextlib
import itertools
import json
import time

import psycopg2
import redis
from fixture.debian import DebianHost
from fixture.hosts import DISK_SIZE, Host, comes_true, shell
from fixture.installation import Installation, write
from fixture.layout import Setup
from fixture.production import Production, production
from fixture.sites import LEASE_S, Hosts
from incident.faults import fails

NODES = ["node-1", "node-2", "node-3"]
PASSWORD = "first password"
POLICY = {"silence": [{"code": "overloaded", "subject": node, "reason": "all hosts share a machine"} for node in NODES]}


class Volumes:
    """Only a real file system can be frozen, so the volume named by `freezable` is one."""
    freezable = None
    # With a higher priority, the services of one incident would starve the backends of another.
    service_prefix = ()

    def volume(self, name):
        return self.files / dict(self.volumes)[name]

    def restore_disk_space(self):
        """A host comes back with its volumes as full as they were."""

    def create_disk(self):
        super().create_disk()
        for name, _ in self.volumes:
            path = self.volume(name)
            if name == self.freezable:
                image = f"/dev/shm/{self.name}.img"
                shell(f"""truncate -s 4g {image}; mkfs.ext4 -q {image}; ! mountpoint -q {path} || umount {path}
                    mount --mkdir -o loop {image} {path}; rmdir {path}/lost+found""")
            else:
                shell(f"mountpoint -q {path} || mount --mkdir -t tmpfs -o size={DISK_SIZE},mode=755 none {path}")


class PostgresHost(Volumes, DebianHost):
    volumes = (("data", "disk"), ("wal", "wal"), ("tablespace", "space"), ("state", "disk/lib"))
    contents = ("disk/data", "wal/pg_wal", "space/history", "disk/lib/quorate")


class RedisHost(Volumes, Host):
    volumes = (("data", "disk/redis"), ("state", "disk/agent"))
    contents = ("disk/redis", "disk/agent")


class PostgresInstallation(Production):
    host_class = PostgresHost


class RedisInstallation(Installation):
    host_class = RedisHost

    def configure_agent(self, host):
        command = super().configure_agent(host)
        write(host.files / "redis.conf", "bind 0.0.0.0\nappendonly yes\nsave 3600 1\n")
        write(host.files / "redis.password", PASSWORD)
        (host.files / "redis.password").chmod(0o600)
        keys = json.loads((host.files / "agent.yaml").read_text())
        keys["redis"]["password_file"] = "redis.password"
        write(host.files / "agent.yaml", keys)
        return command

    def write_policy(self):
        self.policy.pop("redis", None)
        super().write_policy()


class Postgres(Hosts):
    engine, server = "postgres", "postgres"

    def __init__(self, work, databases):
        self.directory, self.options, self.sessions = work / "hosts", "", []
        # A lone standby restarts to copy the logical slot only if that is asked for.
        keys = {"lease_ms": LEASE_S * 1000} | ({"logical_slots": "required"} if databases == 2 else {})
        setup = production(NODES[:databases], NODES[databases:], keys, policy=POLICY)
        self.prepare(PostgresInstallation(setup, self.directory, work / "quorate"))
        self.logins, self.turns, self.last_login = self.admit_application(), itertools.count(), None
        # The laws have a client of their own.
        for client in [*self.applications.writers, self.applications.reader]:
            client.stopped.set()

    def write(self, number, is_served):
        """Like a driver with a list of hosts, but a frozen one costs a single attempt."""
        login = self.last_login if is_served else self.logins[next(self.turns) % len(self.logins)]
        with contextlib.suppress(psycopg2.Error), contextlib.closing(psycopg2.connect(**login)) as connection:
            connection.autocommit = True
            connection.cursor().execute(f"INSERT INTO orders VALUES (-{number})")
            self.last_login = login
            return not connection.notices
        return False

    def stored(self, node):
        return set(self.installation.sql(node, "SELECT -n FROM orders WHERE n < 0"))

    def write_bulk(self, megabytes):
        self.sql(f"SET synchronous_commit = local; INSERT INTO bulk SELECT repeat('x', 1000) FROM generate_series(1, {megabytes}000)")


class Redis(Hosts):
    engine, server = "redis", "redis-server"

    def __init__(self, work):
        self.directory, self.sessions, self.databases = work / "hosts", [], NODES
        hosts = dict.fromkeys(NODES, "agent guard redis-server") | {"control": "plane"}
        self.installation = RedisInstallation(Setup(hosts, keys={"engine": "redis", "lease_ms": LEASE_S * 1000}, policy=POLICY), self.directory, work / "quorate")
        self.hosts, self.operator = self.installation.hosts, self.installation.identity
        self.passwords, self.turns, self.last_node = dict.fromkeys(NODES, PASSWORD), itertools.count(), None
        assert comes_true(lambda: self.write(0, False), 60), "no first write"
        # A replica rewrites its AOF after the first synchronisation.
        assert comes_true(lambda: not fails(self.require_steady_replicas), 60), "the replicas do not catch up"

    def require_steady_replicas(self):
        for info in (self.redis(node).info() for node in NODES[1:]):
            assert info["master_link_status"] == "up" and not info["aof_rewrite_in_progress"] and not info["aof_rewrite_scheduled"]

    def redis(self, node):
        return redis.Redis(self.hosts[node].address, password=self.passwords[node], socket_timeout=2, socket_connect_timeout=2)

    def write(self, number, is_served):
        node = self.last_node if is_served else NODES[next(self.turns) % len(NODES)]
        with contextlib.suppress(redis.RedisError, OSError), self.redis(node) as server:
            try:
                server.set(f"order:{number}", "x" * 1000)
            except redis.RedisError as error:
                # A restart has brought back the password of the file.
                if "invalid username-password" in str(error):
                    self.passwords[node] = PASSWORD
                raise
            self.last_node = node
            return True
        return False

    def stored(self, node):
        return {int(key.split(b":")[1]) for key in self.redis(node).keys("order:*")}

    def write_bulk(self, megabytes):
        for part in range(megabytes):
            self.redis("node-1").set(f"bulk:{part}:{time.monotonic()}", "x" * 1_000_000)

    def violations(self, primary):
        """It has no clients besides the judge."""
        return []


def make(cluster, work, freezable):
    Volumes.freezable = freezable
    return Redis(work) if cluster == "redis" else Postgres(work, {"three": 3, "witness": 2}[cluster])
