"""Compares what clients experienced with what quorate reported. No I/O; times are Unix seconds."""
from collections import namedtuple
from dataclasses import dataclass, field

from fixture.layout import LEASE_S

# How long a status may lag behind the clients.
NOTICED_WITHIN_S = LEASE_S + 10
# A longer time between two acknowledgements is a stall.
STALL_S = 0.5

# `epoch` is None unless the write was acknowledged, and `node` is None where a route hides it.
Write = namedtuple("Write", "number database client is_application began ended node epoch")
Sample = namedtuple("Sample", "began ended view")


@dataclass
class History:
    writes: list = field(default_factory=list)
    samples: list = field(default_factory=list)

    def databases(self):
        return sorted({write.database for write in self.writes})

    def acknowledged(self, database):
        return [write for write in self.writes if write.database == database and write.epoch is not None]

    def failed(self):
        """The application's requests that got an error, or no answer in time."""
        return [write for write in self.writes if write.is_application and write.epoch is None]

    def served(self, database, start, end):
        """When the application's writes were acknowledged in this period."""
        return sorted(w.ended for w in self.acknowledged(database) if w.is_application and start <= w.ended <= end)

    def is_unstalled(self, start, end):
        series = [[start, *self.served(database, start, end), end] for database in self.databases()]
        return all(later - earlier <= STALL_S for times in series for earlier, later in zip(times, times[1:]))

    def runs(self):
        return list({run["plan"]: run for s in self.samples if (run := s.view["run"]) and run["outcome"]}.values())

    def incidents(self):
        return list({incident["id"]: incident for s in self.samples for incident in s.view["incidents"]["recent"]}.values())


def is_loss(assessment):
    return assessment is not None and assessment["account"] != "none"


def lost_writes(history, database, stored):
    """A write may be missing only if a later role change reported a loss. Silence counts as "none"."""
    reported = [run["ended"] / 1000 for run in history.runs()
                if run["body"]["kind"] != "diversion" and is_loss(run.get("losses", {}).get(database, run["rpo"]))]
    if database == "redis":
        # A restart loses writes without a plan.
        reported += [(i["resolved"] or float("inf")) / 1000 for i in history.incidents() if is_loss(i["loss"])]
    lost = [w for w in history.acknowledged(database) if w.number not in stored and w.began > max(reported, default=0)]
    if lost:
        yield "safe/lost", f"{len(lost)} acknowledged writes are missing, and no loss was reported; the first is {lost[0]}"
    for run in history.runs():
        if run["body"].get("accept_estimated_loss") and (estimate := (run["rpo"] or {}).get("estimate")):
            times = [w.ended for w in history.acknowledged(database) if w.number not in stored and w.epoch == run["body"]["epoch"]]
            if times and max(times) - min(times) > estimate["lag"] / 1e9 + 2 + LEASE_S:
                yield "truthful/estimate", f"{max(times) - min(times):.1f} s of writes are lost, and the estimate was {estimate}"


def two_writers(history):
    for database in history.databases():
        first, nodes = {}, {}
        for write in sorted((w for w in history.acknowledged(database) if w.epoch), key=lambda w: w.ended):
            first.setdefault(write.epoch, write)
            # A promoted Redis has the old epoch's key until its first test write.
            if database == "postgres" and write.node and nodes.setdefault(write.epoch, write.node) != write.node:
                yield "safe/two-writers", f"{write} has the epoch of {nodes[write.epoch]}"
                break
            if newer := [w for epoch, w in first.items() if epoch > write.epoch and w.ended < write.began]:
                yield "safe/two-writers", f"{write} began after {newer[0]}"
                break


def false_availability(history):
    for began, ended, view in history.samples:
        start = began - NOTICED_WITHIN_S
        works = [bool(history.served(database, start, ended + 1)) for database in history.databases()]
        is_true = {"yes": all(works), "partly": any(works)}.get(view["writes"], True)
        if not is_true and start > history.writes[0].began:
            yield "truthful/writes", f"writes: {view['writes']} after {NOTICED_WITHIN_S} s without one ({view['why']})"
            return


def false_outage(history):
    # A role change can be too short for a client to notice.
    def is_undisturbed(start, end):
        return history.is_unstalled(start, end) and not any(start <= run["ended"] / 1000 <= end for run in history.runs())
    for began, ended, view in history.samples:
        if view["writes"] == "no" and is_undisturbed(began - NOTICED_WITHIN_S, ended + 2):
            yield "truthful/outage", f"writes: no after {NOTICED_WITHIN_S} s without a stall ({view['why']})"
            return
    if is_undisturbed(history.writes[0].ended, history.writes[-1].began):
        for incident in history.incidents():
            # The clients cannot contradict an outage that ended before their first write.
            if any(outage["until"] is None or outage["until"] / 1000 > history.writes[0].ended
                   for outage in incident["outages"] + incident.get("application_outages", [])):
                yield "truthful/outage", f"no write stalled, but the incident has an outage ({incident['title']})"


def false_outcomes(history):
    """Compares each outcome with the node that acknowledged writes in the next second."""
    runs = history.runs()
    for run, following in zip(runs, runs[1:] + [None]):
        start, target = run["ended"] / 1000, run["body"]["to"]["node"]
        end = min(start + 1, following["ended"] / 1000 - following["age"] / 1e9) if following else start + 1
        writers = {w.node for w in history.writes if w.node and start < w.began and w.ended < end}
        has_changed = {"verified": True, "not_routed": True, "aborted": False, "rolled_back": False}.get(run["outcome"])
        keeps_primary = run["body"]["kind"] in ("resume", "diversion") or (run["body"].get("from") or {}).get("node") == target
        if writers and has_changed not in (None, target in writers) and not keeps_primary:
            yield "truthful/outcome", f"the plan for {target} ended as {run['outcome']}, and then {writers} acknowledged"


def failed_requests(history, client, start, end):
    """Between `start` and `end` there was a role change, and no fault."""
    if failed := [w for w in history.failed() if w.client == client and w.ended > start and w.began < end]:
        yield "live/requests", f"a role change without a fault failed {len(failed)} requests; the first is {failed[0]}"


def violations(history):
    for check in [two_writers, false_availability, false_outage, false_outcomes]:
        yield from check(history)
