"""What a soak run counts as wrong. No I/O."""

from dataclasses import dataclass
from statistics import median

# By the last word of a gauge's name: the growth that is still noise, as a share and an amount.
NOISE = {
    "memory": (0.02, 0),
    "descriptors": (0, 3),
    "threads": (0, 2),
    "rules": (0.1, 0),
    # Expired lookups go in batches. A leak would add 60 in each round.
    "names": (0, 400),
    "routes": (0.1, 4),
    "links": (0, 1),
    "files": (0, 3),
    # Each of the four stores grows by whole pages.
    "bytes": (0, 4 * 4096),
}
FEWEST_SAMPLES = 30


@dataclass(frozen=True)
class Labels:
    app: str
    team: int


def allows(source, target, open_teams):
    """`db` accepts `web`, and the pods of its own team while a policy opens that team."""
    if target.app != "db" or source.app == "web":
        return True
    return source.team == target.team and target.team in open_teams


class Permissions:
    """Labels and policies. Until `settle`, a node may still follow the former ones."""

    def __init__(self):
        self._labels = {}
        self._teams = [None]

    def label(self, pod, labels):
        self._labels.setdefault(pod, []).append(labels)

    def open_only(self, team):
        self._teams.append(team)

    def must_pass(self, source, target):
        return allows(self._labels[source][-1], self._labels[target][-1], self._teams[-1:])

    def may_pass(self, source, target):
        return any(
            allows(one, other, self._teams)
            for one in self._labels[source]
            for other in self._labels[target]
        )

    def settle(self):
        for history in (self._teams, *self._labels.values()):
            del history[:-1]


def thirds(values):
    """The median of each third of a run."""
    count = len(values)
    return [median(values[count * part // 3 : count * (part + 1) // 3]) for part in range(3)]


def levels_off(name, values):
    """Compares the last two thirds. In the first one, caches and the quarantine fill."""
    _, middle, last = thirds(values)
    share, amount = NOISE[name.split()[-1]]
    return last <= middle * (1 + share) + amount
