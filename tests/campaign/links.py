"""Two or three clusters with an active-active link. Each has a round of its own, and all must end with the same rows."""
import contextlib
import copy
import os
import random
from collections import Counter
from dataclasses import replace

from clients import ERRORS, Postgres
from fixture.hosts import comes_true
from fixture.installation import Installation, write
from rounds import HEALS_WITHIN_S, Round
from fixture.layout import LEASE_S

LINK = "app"
TABLE = """CREATE TABLE writes (id int PRIMARY KEY, updated_at timestamptz NOT NULL, updated_in text NOT NULL);
    GRANT ALL ON writes TO application"""


class Linked(Installation):
    # PostgreSQL does not publish a table that was created in single-user mode.
    schema = ""
    settings = Installation.settings + "wal_level = logical\n"

    def programs(self):
        return os.environ["POSTGRES_17"]

    def sides(self):
        """This installation as each cluster sees it."""
        for region, hosts in list(self.setup.regions.items())[:self.setup.writers]:
            hosts = hosts + [host for owner, host in self.setup.proxies.items() if owner == region]
            side = copy.copy(self)
            side.setup = replace(self.setup, hosts={host: self.setup.hosts[host] for host in hosts})
            side.name, side.selection = region, ("--cluster", region)
            yield side

    def first_primaries(self):
        return [side.running("postgres")[0] for side in self.sides()]

    def write_shared_files(self):
        super().write_shared_files()
        sides = list(self.sides())
        for side in sides:
            nodes = [node | {"voting": node["role"] != "witness"} for node in self.cluster["nodes"] if node["node_id"] in side.setup.hosts]
            nodes[0]["role"] = "primary"
            peers = [{"peer": peer.name, "hosts": [f"{host.address}:5432" for host in peer.running("postgres")]}
                     for peer in sides if peer is not side]
            link = {"name": LINK, "direction": "both", "conflicts": "last_write_wins", "database": "postgres", "tables": ["writes"]}
            link |= {"peers": peers, "divert_after_s": 4 * LEASE_S} if self.setup.proxies else peers[0]
            cluster = self.cluster | {"cluster_id": side.name, "nodes": nodes, "routes": list(side.routes()), "links": [link]}
            listed = self.running("plane")[0].files / "clusters" / side.name
            listed.mkdir(parents=True)
            write(listed / "policy.yaml", self.policy)
            for directory in [listed, *(host.files for host in side.running("agent"))]:
                write(directory / "cluster.yaml", cluster)

    def configure_quorate(self, host, name, certificates, keys):
        several = {"cluster": None, "policy": None, "clusters": "clusters"} if name == "plane" else {}
        return super().configure_quorate(host, name, certificates, keys | several)


class LinkedRound:
    def __init__(self, installation, seed):
        self.rounds = {side.name: Round(side, seed) for side in installation.sides()}
        self.first, *others = self.rounds.values()
        for round, peer in zip(self.rounds.values(), [*others, self.first]):
            round.numbers, round.peer = self.first.numbers, peer.installation.name

    def start(self):
        for round in self.rounds.values():
            assert comes_true(lambda: f'"why": "link {LINK}' in round.quorate("status").stdout, 120, every=1), "no healthy nodes"
        for round in self.rounds.values():
            server = Postgres(round.installation.running("postgres")[0].address, user="postgres")
            server.query(TABLE)
            server.query(round.quorate("link", "sql", LINK).stdout)
        self.first.quorate("link", "create", LINK).check_returncode()
        for round in self.rounds.values():
            round.start()
            round.spawn(self.conflict, round)

    def conflict(self, round):
        """All clusters keep changing the same three rows."""
        clients = [Postgres(*endpoint) for endpoint in round.installation.endpoints()]
        while not round.stopped.wait(0.1):
            with contextlib.suppress(*ERRORS):
                random.choice(clients).query(
                    f"INSERT INTO writes VALUES (-{random.randint(1, 3)}) ON CONFLICT (id) DO UPDATE SET updated_in = ''")

    def take(self, step):
        self.rounds.get(step.target, self.first).take(step)

    def heal(self):
        self.first.heal()

    def has_recovered(self):
        """Reseeds the link, but only if an outcome has named its slot as lost."""
        parts = [part for round in self.rounds.values() for run in round.history.runs() for part in run["verification"]]
        is_broken = any(link["state"] == "broken" for link in (self.first.view or {}).get("links", []))
        if is_broken and any(part[:2] == ["slots", False] for part in parts):
            self.first.quorate("link", "remove", LINK, "--confirm", LINK)
            self.first.quorate("link", "create", LINK)
        if any(link.get("needs_verify") for link in (self.first.view or {}).get("links", [])):
            self.first.quorate("link", "verify", LINK)
        self.first.installation.start()
        return all(round.is_healthy() for round in self.rounds.values())

    def failed_requests(self):
        return sum((round.failed_requests() for round in self.rounds.values()), Counter())

    def finish(self):
        comes_true(self.has_recovered, HEALS_WITHIN_S)
        for round in self.rounds.values():
            round.heals_within_s = 30
        ends = [round.stop() for round in self.rounds.values()]
        verified = self.first.quorate("link", "verify", LINK)
        found = [violation for round, end in zip(self.rounds.values(), ends) for violation in round.check(*end)]
        if all(is_live for is_live, _ in ends):
            tables = [set(Postgres(round.hosts[round.primary()].address, user="postgres").query("TABLE writes"))
                      for round in self.rounds.values()]
            if differing := set.union(*tables) - set.intersection(*tables):
                found.append(("safe/diverged", f"{len(differing)} rows differ; the first is {min(differing)}"))
            if bool(differing) != bool(verified.returncode):
                found.append(("truthful/link", f"link verify exited with {verified.returncode}"))
        return found
