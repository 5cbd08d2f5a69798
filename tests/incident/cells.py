"""The product of the four lists, and a sample of it."""
import itertools
import random

from incident.faults import FAULTS

PLACES = ("primary", "standby", "standbys")
CLUSTERS = {"three": "postgres", "witness": "postgres", "redis": "redis"}
STEPS = ("nothing", "switchover", "restart", "host-loss")


def makes_sense(fault, place, cluster, _step):
    """A fault needs its engine and its role. With one standby, all standbys are that one."""
    own = FAULTS[fault]
    return CLUSTERS[cluster] in own.engines and place in own.places and (place, cluster) != ("standbys", "witness")


ALL = [cell for cell in itertools.product(FAULTS, PLACES, CLUSTERS, STEPS) if makes_sense(*cell)]


def pairs(cell):
    return set(itertools.combinations(enumerate(cell), 2))


def sample(seed):
    """Cells that have every pair of members which any cell has."""
    cells, chosen = random.Random(seed).sample(ALL, len(ALL)), []
    left = set().union(*map(pairs, cells))
    while left:
        chosen.append(max(cells, key=lambda cell: len(pairs(cell) & left)))
        left -= pairs(chosen[-1])
    return chosen
