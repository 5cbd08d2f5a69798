"""A round on the production fixture, whose applications and backup are checked too."""
import time

import checks
from fixture.applications import Applications
from fixture.hosts import comes_true
from fixture.production import POOLER_ADDRESS
from rounds import Round

# The default of pause_limit_s, and the time that a pause's guard waits beyond it.
PAUSE_MAX_S = 15 + 5


class ProductionRound(Round):
    def start(self):
        self.found = []
        # A slot is copied only as far as its consumer has read.
        self.applications = Applications(self.installation)
        super().start()
        failing = self.applications.failing(self.applications.clients())
        assert not failing, failing

    def take(self, step):
        if step.action not in ("undisturbed", "block"):
            return super().take(step)
        self.installation.log(f"STEP {step}")
        return self.change_roles(step.part) if step.action == "undisturbed" else self.block_failover(step.part)

    def change_roles(self, command):
        """No fault is active, so the clients at the poolers' address must not notice."""
        words = {"switchover": ["switchover"], "restart": ["node", "restart", "--all", "--reason", "campaign"]}[command]
        began = time.time()
        # It is refused until the standbys have their copies of the logical slot.
        assert comes_true(lambda: self.quorate(*words, "--confirm", self.primary()).returncode == 0, 60, every=2), f"no {command}"
        assert self.recovers(90), f"not healthy after the {command}"
        self.found += checks.failed_requests(self.history, "{}:{}".format(*POOLER_ADDRESS), began, time.time())

    def block_failover(self, victim):
        """The primary crashes while no plane works. `victim` is a program to kill beside the address's paused pooler."""
        [holder], paused = self.installation.pooler_ip_hosts(), self.installation.paused_poolers
        for host in self.installation.running("plane"):
            host.freeze("plane")
        primary = self.hosts[self.primary()]
        primary.kill("postgres")
        assert comes_true(lambda: holder in paused(), 10), "the crash did not pause the pooler"
        # It would otherwise start its server again.
        primary.freeze("agent")
        if victim:
            holder.kill(victim)
        if not comes_true(lambda: not paused(), PAUSE_MAX_S, every=1):
            self.found.append(("live/pause", f"the poolers of {[host.name for host in paused()]} stay paused"))

    def fixture_violations(self):
        yield from self.applications.violations(self.primary())
        holders = self.installation.pooler_ip_hosts
        if self.installation.setup.has_pooler_ip and not comes_true(lambda: len(holders()) == 1, 30):
            yield "live", f"the poolers' address is on {[host.name for host in holders()]}"
        for text in self.installation.misplaced_directories():
            yield "safe/volumes", text
        acknowledged = self.applications.acknowledged()
        self.installation.sql(self.primary(), "SELECT pg_switch_wal()")
        try:
            for database, rows in self.installation.missing_from_backup(acknowledged).items():
                yield "safe/backup", f"the recovered {database} lacks {len(rows)} rows; the first is {min(rows)}"
        except AssertionError as error:
            yield "safe/backup", str(error)

    def check(self, is_live, why):
        found = list(self.fixture_violations()) if is_live else []
        self.applications.stop()
        return self.found + found + super().check(is_live, why)
