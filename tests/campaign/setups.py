"""The installations that the campaign breaks, and the steps that a seed gives for each."""
import random
from dataclasses import dataclass, replace

from fixture.layout import LEASE_S, Setup
from fixture.production import production


@dataclass
class Step:
    """A fault or a request, after a pause in seconds."""
    pause: float
    action: str
    # A host, a region or "primary"; for a power cut, also "all".
    target: str = None
    # The program of a kill, freeze or restart, or the other side of a partition; None for all.
    part: str = None

    def __str__(self):
        return " ".join(filter(None, [f"+{self.pause}s", self.action, self.target, self.part]))


def databases(count, programs):
    return {f"db{number}": f"agent guard {programs}" for number in range(1, count + 1)}


THREE_DATABASES = production(["db1", "db2", "db3"])
EVENTS = ["switchover", "host_loss", "reboot", "setting", "rebuild", "restore_to_copy", "renewal", "major_upgrade"]
ADDRESS_EVENTS = ["drain_holder", "thaw_holder", "stop_agent", "lose_sudo", "listen_on_loopback", "remove_address"]
YEAR = {"is_year": True, "has_approvals": True, "steps": [Step(0, event) for event in EVENTS]}

HICCUPS = {"has_default_timers": True, "steps": [
    Step(0.5, "cut"), Step(3, "cut"), Step(20, "cut"), Step(2, "apart"), Step(7, "apart"), Step(20, "apart"),
    Step(7, "apart", part="agent"), Step(7, "apart", part="guard"), Step(12, "cut", part="guard"),
    Step(0.5, "pause_host"), Step(3, "pause_host"), Step(20, "pause_host")]}

SETUPS = {
    "pgbouncer": Setup(databases(3, "postgres pgbouncer") | {"c1": "plane etcd", "c2": "plane etcd", "c3": "etcd"}),
    "regions": Setup(
        databases(4, "postgres haproxy") | {"w1": "agent", "c1": "plane"},
        regions={"east": ["db1", "db2"], "west": ["db3", "db4"], "north": ["w1", "c1"]},
        keys={"synchronous_across": "region"}, link_mbit=40),
    "virtual-ip": Setup(
        databases(2, "postgres") | {"w1": "agent plane"},
        keys={"synchronous_fallback": "alone"}, has_virtual_ip=True),
    "redis": Setup(databases(3, "redis-server") | {"c1": "plane"}, keys={"engine": "redis"}),
    "both": Setup(databases(3, "postgres redis-server") | {"c1": "plane"}, keys={"engine": "postgres+redis"}),
    "backups": Setup(databases(3, "postgres") | {"c1": "plane", "repository": ""}),
    "active-active": Setup(
        databases(6, "postgres pgbouncer") | {"c1": "plane"},
        regions={"east": ["db1", "db2", "db3"], "west": ["db4", "db5", "db6"], "north": ["c1"]}, writers=2),
    "three-regions": Setup(
        databases(9, "postgres") | dict.fromkeys(["p1", "p2", "p3"], "agent pgbouncer") | {"c1": "plane"},
        regions={"east": ["db1", "db2", "db3"], "west": ["db4", "db5", "db6"], "south": ["db7", "db8", "db9"],
                 "north": ["c1", "p1", "p2", "p3"]},
        writers=3, proxies={"east": "p1", "west": "p2", "south": "p3"}),
    "three-hosts": Setup(databases(3, "postgres plane etcd"), has_own_etcd=True),
    "asynchronous": Setup(
        databases(2, "postgres plane etcd") | {"w1": "agent plane etcd"}, has_own_etcd=True,
        keys={"synchronous_standbys": 0, "accept_estimated_loss": {"max_lag": "5s"}}),
    "power-cuts": Setup(databases(3, "postgres plane etcd"), has_own_etcd=True, has_power_cuts=True),
    "production": replace(THREE_DATABASES, has_pooler_ip=True),
    "pooler-address": replace(THREE_DATABASES, has_pooler_ip=True, steps=[Step(0, event) for event in ADDRESS_EVENTS]),
    "year": replace(THREE_DATABASES, **YEAR),
    "year-witness": replace(production(["db1", "db2"], ["w1"], keys={"synchronous_fallback": "alone", "logical_slots": "required"}), **YEAR),
    "hiccups": Setup(databases(3, "postgres plane etcd"), has_own_etcd=True, **HICCUPS),
    "hiccups-asynchronous": Setup(
        databases(3, "postgres") | {"c1": "plane"},
        keys={"synchronous_standbys": 0, "accept_estimated_loss": {"max_lag": "5s"}}, **HICCUPS),
    "hiccups-redis": Setup(databases(3, "redis-server") | {"c1": "plane"}, keys={"engine": "redis"}, **HICCUPS),
    "hiccups-both": Setup(databases(3, "postgres redis-server") | {"c1": "plane"}, keys={"engine": "postgres+redis"}, **HICCUPS),
    "starved": Setup(databases(3, "postgres") | {"c1": "plane"}, keys={"lease_ms": 1000}, steps=[Step(0, "starve")]),
}


def steps_of(name, seed):
    setup, chance = SETUPS[name], random.Random(f"{name} {seed}")
    if setup.steps:
        return chance.sample(setup.steps, len(setup.steps))
    hosts = list(setup.hosts)

    def pause():
        return chance.choice([0, 0.1, 0.5, 2, LEASE_S + 0.5, 8])

    def fault():
        # Faults of the primary matter most.
        target = chance.choice(hosts + hosts[:1] + list(setup.regions))
        if setup.has_power_cuts:
            return Step(pause(), chance.choice(["kill", "restart"]), target)
        action = chance.choice(["kill", "freeze", "restart", "partition", "fill"])
        if target == "repository" or action == "fill":
            return Step(pause(), "fill", target)
        peers = setup.regions if target in setup.regions else [host for host in hosts if setup.hosts[host]]
        others = [peer for peer in peers if peer != target]
        parts = others if action == "partition" else setup.hosts.get(target, "").split()
        return Step(pause(), action, target, chance.choice(parts) if parts and chance.random() < 0.6 else None)

    def request():
        if setup.writers:
            return Step(pause(), chance.choice(["switchover", "divert"]), chance.choice(list(setup.regions)[:setup.writers]))
        more = ["settings"] * bool(setup.running("postgres")) + ["backup"] * 2 * ("repository" in hosts)
        action = chance.choice(["switchover", "drain", "reload", "revision"] + more)
        return Step(pause(), action, chance.choice(setup.running("guard")) if action == "drain" else None)

    steps = [fault() for _ in range(chance.randint(1, 3))] + [request() for _ in range(chance.randint(0, 2))]
    if setup.proxies and seed % 2:
        steps[0] = Step(pause(), chance.choice(["kill", "freeze", "partition"]), chance.choice(list(setup.proxies)))
    chance.shuffle(steps)
    if setup.has_power_cuts and seed % 4 == 1:
        steps.append(Step(pause(), chance.choice(["kill", "restart"]), "all"))
    if setup.has_power_cuts and seed % 4 == 3:
        # These come first, because a switchover is refused after most faults.
        steps[:0] = [Step(pause(), "switchover"), Step(chance.choice([0.2, 0.4, 0.8]), "restart", "all")]
    if setup.has_pooler_ip:
        first = [Step(0, "block"), Step(0, "block", part="agent"), Step(0, "partition", "primary")][seed % 3]
        steps[:0] = [Step(0, "undisturbed", part=["switchover", "restart"][seed % 2]), first]
    return [Step(0, "bulk")] * bool(setup.link_mbit) + steps
