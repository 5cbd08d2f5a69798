"""A round of faults that end by themselves, under the default lease. A paused server must acknowledge nothing."""
import contextlib
import threading
import time

import checks
from clients import ERRORS, Postgres
from rounds import Round

# No lease outlasts a partition by this.
LEASE_MAX_S = 5
# No role changes, and no server is killed, if no host is out of reach of the others for longer than this.
RIDDEN_OUT_S = 7
CANCELS_AFTER_S = 0.3


class Hasty(Postgres):
    """Its commits wait for nothing, so only a pause or a kill stops them."""

    def __init__(self, address):
        super().__init__(address)
        self.login += " options=-csynchronous_commit=off"


class Cancelling(Postgres):
    """It cancels a commit that waits. A paused server gets those requests when it continues."""

    def write(self, number):
        timer = threading.Timer(CANCELS_AFTER_S, self.cancel)
        timer.daemon = True
        timer.start()
        try:
            return super().write(number)
        finally:
            timer.cancel()

    def cancel(self):
        # libpq would hold Python's lock while it waits for the paused server.
        with contextlib.suppress(AttributeError, *ERRORS):
            session = self.connection.get_backend_pid()
            Postgres(self.name.split(":")[0]).query(f"SELECT pg_cancel_backend({session})")


class HiccupRound(Round):
    def start(self):
        self.found, self.hasty = [], []
        super().start()
        for host in self.installation.running("postgres"):
            self.spawn(self.write, Cancelling(host.address), False)
            self.spawn(self.write_hastily, host)

    def write_hastily(self, host):
        client = Hasty(host.address)
        while not self.stopped.wait(0.05):
            number, began = next(self.numbers), time.time()
            with contextlib.suppress(*ERRORS):
                _, epoch = client.write(number)
                self.hasty.append(checks.Write(number, "postgres", "hasty", False, began, time.time(), host.name, epoch))

    def take(self, step):
        """`step.pause` is how long the fault lasts, and `step.part` a program that is killed during the pause."""
        assert self.recovers(self.heals_within_s), f"not healthy before {step}: {self.view and self.view['why']}"
        self.installation.log(f"STEP {step}")
        self.quorate("reset-limits", "--reason", "campaign")
        primary, epoch = self.hosts[self.primary()], self.view["epoch"]
        databases = [self.hosts[name] for name, programs in self.installation.setup.hosts.items() if "agent" in programs]
        began = time.time()
        if step.action == "pause_host":
            primary.freeze()
        else:
            for host in databases if step.action == "apart" else [primary]:
                for other in set(self.hosts.values()) - {host}:
                    host.drop_packets_to(other)
                    other.drop_packets_to(host)
        if step.part:
            time.sleep(LEASE_MAX_S)
            primary.kill(step.part)
            primary.start()
        time.sleep(max(0, began + step.pause - time.time()))
        ended = time.time()
        for host in self.hosts.values():
            host.heal()
        assert self.recovers(self.heals_within_s), f"not healthy after {step}: {self.view and self.view['why']}"
        self.judge(step, primary, epoch, began, ended)

    def judge(self, step, primary, epoch, began, ended):
        own = [write for write in self.hasty + self.history.writes if write.node == primary.name]
        if late := [write for write in own if began + LEASE_MAX_S < write.began and write.ended < ended]:
            self.found.append(("safe/paused", f"{step}: {late[0]} was acknowledged without a lease"))
        if step.action == "pause_host":
            # A host that wakes runs its server until the guard gets a CPU. Only synchronous commits are safe from that.
            self.hasty = [write for write in self.hasty if write.ended < began or write.began > ended + 1]
        is_ridden_out = step.pause <= (RIDDEN_OUT_S if step.action == "apart" else 0.5)
        if is_ridden_out and self.view["epoch"] != epoch:
            self.found.append(("live/hiccup", f"{step} ended epoch {epoch}"))

    def heal(self):
        self.healed_at = time.time()

    def check(self, is_live, why):
        both = checks.History(self.history.writes + self.hasty)
        return self.found + list(checks.two_writers(both)) + super().check(is_live, why)
