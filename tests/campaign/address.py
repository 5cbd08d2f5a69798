"""A round whose steps break what the poolers' address depends on. Each yields what a client finds wrong."""
import contextlib
import copy
import itertools
import select
import time

from clients import ERRORS, Postgres
from fixture.hosts import comes_true
from fixture.production import POOLER_ADDRESS
from production_round import ProductionRound

# An address that is not extended.
EXPIRES_WITHIN_S = 35


def works():
    try:
        return bool(Postgres(*POOLER_ADDRESS).query("SELECT 1"))
    except ERRORS:
        return False


def is_closed(client, seconds):
    """Whether the server ends this idle client's connection."""
    return bool(select.select([client.connection], [], [], seconds)[0])


class AddressRound(ProductionRound):
    keys = itertools.count(1)

    def take(self, step):
        self.installation.log(f"STEP {step}")
        self.holders, self.nodes = self.installation.pooler_ip_hosts, self.installation.running("postgres")
        [holder] = self.holders()
        # A primary cannot be drained, and a failover would end the transactions by itself.
        if holder.name == self.primary():
            self.change_roles("switchover")
        self.found += [(f"address/{step.action}", text) for text in getattr(self, step.action)(holder)]
        assert self.recovers(120) and works(), f"not healthy after {step.action}: {self.view and self.view['why']}"

    def open_transaction(self):
        """Returns its client, and a function that tells whether it still has its lock."""
        client, key = Postgres(*POOLER_ADDRESS), next(self.keys)
        client.query(f"BEGIN; SELECT pg_advisory_xact_lock({key})")
        locks = f"SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = {key}"
        assert self.installation.sql(self.primary(), locks), "the transaction has no lock"
        return client, lambda: self.installation.sql(self.primary(), locks)

    def false_health(self):
        assert comes_true(lambda: not works(), EXPIRES_WITHIN_S), "the address still works"
        if not comes_true(lambda: self.view and self.view["writes"] != "yes", 15):
            yield "WRITES is yes, although the address does not work"

    def drain_holder(self, holder):
        (short, _), (long, _) = self.open_transaction(), self.open_transaction()
        began = time.time()
        self.quorate("node", "drain", holder.name, "--reason", "campaign").check_returncode()
        assert comes_true(lambda: holder in self.installation.paused_poolers(), 15), "the drain pauses nothing"
        try:
            short.query("COMMIT")
        except ERRORS as error:
            yield f"an open transaction could not commit: {error}"
        if not is_closed(long, 25):
            yield "a transaction that outlasts the drain is not closed"
        findings = (finding for sample in self.history.samples if sample.began > began for finding in sample.view["findings"])
        if any(finding["code"] == "route_paused" for finding in findings):
            yield "the drain's own pause is reported as a fault"

    def thaw_holder(self, holder):
        holder.freeze()
        [successor] = comes_true(lambda: set(self.holders()) - {holder}, 20)
        assert comes_true(works, 30), "the successor does not work"
        client = Postgres(*POOLER_ADDRESS)
        client.query("SELECT 1")
        holder.heal()
        with contextlib.suppress(*ERRORS):
            comes_true(lambda: client.query("SELECT 1") and len(self.holders()) == 1, 20, every=0.1)
        if self.holders() != [successor] or not client.connection:
            yield f"the thawed {holder.name} has disconnected a client of {successor.name}"

    def stop_agent(self, holder):
        _client, has_lock = self.open_transaction()
        holder.kill("agent")
        assert comes_true(lambda: holder not in self.holders(), EXPIRES_WITHIN_S), "the address does not expire"
        holder.start()
        if not comes_true(lambda: not has_lock(), 10):
            yield "a transaction through the expired address keeps its lock"

    def lose_sudo(self, _):
        for host in self.nodes:
            host.root("mkdir -p /srv/sudoers; mv /etc/sudoers.d/quorate* /srv/sudoers")
        yield from self.false_health()
        for host in self.nodes:
            host.root("mv /srv/sudoers/* /etc/sudoers.d")

    def listen_on_loopback(self, _):
        def listen_on(addresses):
            for host in self.nodes:
                host.root(f"sed -i 's/^listen_addr = .*/listen_addr = {addresses}/' /etc/pgbouncer/pgbouncer.ini; systemctl restart pgbouncer")
        listen_on("127.0.0.1")
        # The restarts themselves are reported.
        comes_true(lambda: self.view and all(route["state"] == "routed" for route in self.view["routes"] if route["kind"] == "pgbouncer"), 20)
        yield from self.false_health()
        listen_on("*")

    def remove_address(self, holder):
        def apply(cluster):
            self.installation.cluster = cluster
            self.installation.revise()
            self.quorate("config", "apply", str(self.installation.shared), "--reason", "campaign").check_returncode()
        client, _ = self.open_transaction()
        original, changed = self.installation.cluster, copy.deepcopy(self.installation.cluster)
        del changed["routes"][0]["pgbouncer"]["ip"]
        apply(changed)
        if not is_closed(client, 10) or not comes_true(lambda: holder not in self.holders(), 5):
            yield "the address or its connection outlasts the revision"
        apply(original)
        assert comes_true(works, 30), "the address does not return"
