"""Counts the requests that fail through each event. tests/bench/measure runs it in namespaces of its own.

Each driver in tests/drivers takes a connection string, the size of its pool, the milliseconds between two requests, and
the number of its first row. It fills its pool, and then begins requests at that interval until its input ends. For each
request it prints the row's number, when it began and ended in Unix milliseconds, and any error.
"""
import itertools
import json
import os
import subprocess
import sys
import time
from collections import namedtuple
from pathlib import Path
from urllib.parse import quote

sys.path.append(str(Path(__file__).resolve().parents[1]))
from fixture.hosts import comes_true, shell
from fixture.installation import PROXY_PORT, VIRTUAL_IP
from fixture.production import PASSWORDS, Production, production
from patroni_peer import Patroni

DRIVERS = Path(__file__).resolve().parents[1] / "drivers"
# Three drivers make 200 requests a second.
INTERVAL_MS = 15
JARS = ":".join(f"/usr/share/java/{name}.jar" for name in ["postgresql", "HikariCP", "slf4j-api", "slf4j-nop"])
# How long the clients must have worked before an event, and after it.
STEADY_S = 3
APART_S = 7

Request = namedtuple("Request", "number began ended error")


class Quorate(Production):
    keeps_planes_apart = True

    def install(self):
        super().install()
        assert comes_true(lambda: self.quorate("backup", "run").returncode == 0, 120, every=2), "there is no first backup"

    def status(self):
        return json.loads(self.quorate("status").stdout or "{}")

    def primary(self):
        return self.status()["primary"]

    def is_healthy(self):
        view = self.status()
        # The plane on a new primary's host soon hands the lead to another.
        return (view.get("state") == "healthy" and not view.get("failover_unavailable")
                and (not self.keeps_planes_apart or self.leader() not in (None, view["primary"])))

    def leader(self):
        return next((plane["name"] for plane in self.status().get("planes", []) if plane["role"] == "leader"), None)

    def lead_from_primary(self):
        """A plane that does not know its host stays the leader there."""
        if self.keeps_planes_apart:
            self.keeps_planes_apart = False
            for host in self.running("plane"):
                host.root("sed -i '/^host:/d' /etc/quorate/plane.yaml")
                host.restart("plane")
            assert comes_true(lambda: self.leader() and self.is_healthy(), 60, every=1), "no plane leads"
        if (leader := self.leader()) != self.primary():
            self.switchover("--to", leader)

    def ask(self, *words):
        done = self.quorate(*words)
        assert done.returncode == 0, f"quorate {' '.join(words)}: {done.stdout[-1500:]}{done.stderr[-1500:]}"

    def prepare(self, event):
        """Whether the primary's host has the poolers' address matters only if that host is lost."""
        self.quorate("reset-limits", "--reason", "measured")
        if event == "host-plane":
            return self.lead_from_primary()
        [holder] = self.pooler_ip_hosts()
        if event.startswith("host") and (holder.name == self.primary()) != (event == "host-address"):
            self.switchover(*["--to", holder.name] * (event == "host-address"))

    def switchover(self, *options):
        self.ask("switchover", *options, "--confirm", self.primary(), "--reason", "measured")

    def restart(self):
        self.ask("node", "restart", "--all", "--confirm", self.primary(), "--reason", "measured")

    def set(self, setting):
        self.ask("settings", "set", setting, "--confirm", self.primary())


class Load:
    """100 connections, with the connection strings of docs/start/applications.md."""
    first_rows = itertools.count(0, 10**7)

    def __init__(self, directory):
        url = (f"postgresql://{VIRTUAL_IP}:{PROXY_PORT}/shop?user=application&password={quote(PASSWORDS['application'])}"
               f"&sslmode=verify-full&sslrootcert={directory}/database-ca.pem")
        keepalives = "connect_timeout=5&keepalives_idle=5&keepalives_interval=2&keepalives_count=3&tcp_user_timeout=10000"
        commands = {
            "pgjdbc": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{JARS}:{directory}", "Load",
                       f"jdbc:{url}&connectTimeout=5&tcpKeepAlive=true&prepareThreshold=0", 34],
            "psycopg": [sys.executable, DRIVERS / "load.py", f"{url}&{keepalives}", 33],
            "node-postgres": ["node", DRIVERS / "load.js", url, 33],
        }
        self.files, self.drivers = [directory / f"{name}.requests" for name in commands], []
        for file, command in zip(self.files, commands.values()):
            with open(file, "w") as output, open(file.with_suffix(".log"), "a") as log:
                words = map(str, [*command, INTERVAL_MS, next(self.first_rows)])
                self.drivers.append(subprocess.Popen(words, stdin=subprocess.PIPE, stdout=output, stderr=log, start_new_session=True))

    def of_each(self):
        for file in self.files:
            fields = (line.split(" ", 3) for line in file.read_text().split("\n")[:-1])
            yield [Request(int(number), int(began), int(ended), error) for number, began, ended, error in fields]

    def is_steady(self):
        """Whether every driver's requests have all succeeded for a while."""
        since = (time.time() - STEADY_S) * 1000
        recent = ([request for request in requests if request.ended > since] for requests in self.of_each())
        return all(len(requests) > 0.9 * STEADY_S * 1000 / INTERVAL_MS and not any(one.error for one in requests) for requests in recent)

    def stop(self):
        for driver in self.drivers:
            driver.stdin.close()
        for driver in self.drivers:
            assert driver.wait(60) == 0, f"{driver.args} failed"
        return list(itertools.chain(*self.of_each()))


def run(site, event, sizes):
    """Returns each request's start and end in milliseconds after the event, and its error."""
    def servers():
        return {name: site.sql(name, "SELECT pg_postmaster_start_time()") for name in site.setup.running("postgres")}

    def await_health():
        assert comes_true(site.is_healthy, 180, every=1), f"not healthy around the event {event}"
    await_health()
    site.prepare(event)
    await_health()
    load = Load(site.directory)
    assert comes_true(load.is_steady, 60, every=1), "the clients do not work before the event"
    primary, before = site.hosts[site.primary()], servers()
    site.log(f"EVENT {event} of {primary.name}")
    began = time.time() * 1000
    if event == "kill":
        began = primary.crash("postgres") * 1000
    elif event.startswith("host"):
        primary.kill()
    elif event == "hang":
        primary.freeze("postgres")
    elif event == "apart":
        databases = site.running("postgres")
        for host, other in itertools.permutations(databases, 2):
            host.drop_packets_to(other)
        time.sleep(APART_S)
        for host in databases:
            host.heal()
    else:
        {"switchover": site.switchover, "restart": site.restart, "settings": lambda: site.set(f"shared_buffers={next(sizes)}MB")}[event]()
    time.sleep(STEADY_S)
    assert comes_true(load.is_steady, 90, every=1), "the clients do not work after the event"
    requests = load.stop()
    primary.heal()
    await_health()
    if event in ("restart", "settings"):
        assert all(started != before[name] for name, started in servers().items()), "a server did not restart"
    elif event == "apart":
        assert (site.primary(), servers()) == (primary.name, before), "the partition was not ridden out"
    else:
        assert site.primary() != primary.name, f"{primary.name} is still the primary"
    lost = {request.number for request in requests if not request.error} - set(site.sql(site.primary(), "SELECT n FROM orders"))
    assert not lost, f"{len(lost)} acknowledged rows are missing"
    return [(round(request.began - began), round(request.ended - began), request.error) for request in requests if request.ended >= began - 2000]


def main(system, runs, directory, program):
    """Prints a line of JSON for each run. `runs` has the number of runs of each event."""
    assert os.getppid() == 1 and os.getpid() < 10, "the benchmark needs namespaces of its own"
    setup = production(["db1", "db2", "db3"], has_pooler_ip=True, has_default_timers=True)
    site, sizes = {"quorate": Quorate, "Patroni": Patroni}[system](setup, Path(directory), program), itertools.count(17)
    # Nothing consumes this slot here.
    site.sql("db1", "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'feed'")
    shell(f"""sysctl -q net.ipv4.tcp_keepalive_time=5 net.ipv4.tcp_keepalive_intvl=2 net.ipv4.tcp_keepalive_probes=3
        javac -cp {JARS} -d {directory} {DRIVERS}/Load.java""")
    for event, count in runs.items():
        for _ in range(count):
            print(json.dumps([event, run(site, event, sizes)]), flush=True)


main(*json.loads(sys.argv[1]))
