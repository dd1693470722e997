"""Which steps lead an actor toward states where rare things happen, and which into a dead end.

The histories draw a graph whose nodes are kinds of state (survey.py), and whose edges are steps. The
prospect of a kind is the rarity of the rarest edge that it leads to, discounted for each step on the
way. So an order that can still be shipped is worth more than a cancelled one.
"""

from collections import Counter, defaultdict

from .survey import ABSENT, Kind

DISCOUNT, STEPS_MAX, KEPT_MIN = 0.7, 6, 0.15


class Prospects:
    """The graph of one simulation."""

    def __init__(self) -> None:
        self._edges = Counter[tuple[str, Kind, Kind]]()
        self._added = 0
        self._of_kinds: dict[Kind, float] = {}
        self._of_steps: dict[tuple[str, Kind], tuple[float, float]] = {}

    def add(self, name: str, before: Kind, after: Kind) -> None:
        """A step of this name has touched an actor."""
        self._edges[name, before, after] += 1
        self._added += 1

    def of(self, name: str, kind: Kind) -> tuple[float, float]:
        """Return two averages for this step from this kind of state: the prospect to which it has
        led if it was progress, and the share of the former prospect that it has kept."""
        return self._of_steps.get((name, kind), (0.0, 1.0))

    def best(self, kinds: list[Kind]) -> float:
        """The best prospect among these. A kind that is too new to have one may lead anywhere."""
        known = (self._of_kinds.get(kind, 1.0) for kind in kinds if kind != ABSENT.kind)
        return max(known, default=KEPT_MIN**2)

    def update(self) -> None:
        """Take the latest steps into account, once they are enough to pay for that."""
        if self._added < len(self._edges) / 3:
            return
        counts, prospects = defaultdict[object, int](int), defaultdict[Kind, float](float)
        for (name, before, after), count in self._edges.items():
            for part in (name, (name, before), after):
                counts[part] += count
        for (name, before, after), count in self._edges.items():
            prospects[before] = max(prospects[before], (count * counts[name]) ** -0.5)
            prospects[after] = max(prospects[after], DISCOUNT / counts[after])
        absent = ABSENT.kind  # The surveyor makes equal kinds identical.
        moves = dict.fromkeys(at[1:] for at in self._edges if absent is not at[2] is not at[1])
        for before, after in [*moves] * STEPS_MAX:
            if (discounted := DISCOUNT * prospects[after]) > prospects[before]:
                prospects[before] = discounted
        self._of_kinds, self._of_steps, self._added = prospects, {}, 0
        for (name, before, after), count in self._edges.items():
            reached = 0.0 if after is absent else prospects[after]
            ratio = 1 if before is absent else reached / prospects[before]
            gain, kept = self._of_steps.get((name, before), (0.0, 0.0))
            share = count / counts[name, before]
            gain += share * reached * (before is not after and ratio >= 1)
            self._of_steps[name, before] = gain, kept + share * max(KEPT_MIN, min(1, ratio))
