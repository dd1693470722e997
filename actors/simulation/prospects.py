"""Estimates which steps of a simulation lead an actor toward states where rare things happen, and
which lead into a dead end.

The histories build up a graph whose nodes are kinds of state (survey.py), and whose edges are
steps. The *prospect* of a kind is the rarity of the rarest edge that it leads to, discounted for
each step on the way. So an order that can still be shipped is worth more than a cancelled one.
"""

from collections import Counter, defaultdict

from .survey import ABSENT, Kind

DISCOUNT = 0.7
"""The factor by which a prospect shrinks with each step that it lies ahead."""
STEPS_MAX = 6
"""How often prospects are propagated backward along all edges."""
KEPT_MIN = 0.15
"""A step counts as keeping at least this share of a prospect, so that dead ends are tried too."""


class Prospects:
    """The graph of one simulation."""

    def __init__(self) -> None:
        self._edges = Counter[tuple[str, Kind, Kind]]()
        """How often each edge was taken, by the step's name and the kinds before and after it."""
        self._added = 0
        """How many steps have been added since the prospects were computed."""
        self._of_kinds: dict[Kind, float] = {}
        self._of_steps: dict[tuple[str, Kind], tuple[float, float]] = {}

    def add(self, name: str, before: Kind, after: Kind) -> None:
        """Record that a step of this name has taken an actor from one kind of state to another."""
        self._edges[name, before, after] += 1
        self._added += 1

    def of(self, name: str, kind: Kind) -> tuple[float, float]:
        """Return the gain and the kept share of a step from this kind of state, each averaged over
        the times that it was taken.

        The gain is the prospect of the kind that the step has led to, counted only if that is
        another kind with no worse a prospect. The kept share is the new prospect relative to the
        former one, and at most 1.
        """
        return self._of_steps.get((name, kind), (0.0, 1.0))

    def best(self, kinds: list[Kind]) -> float:
        """Return the best prospect among these kinds. A kind that is too new to have one counts as
        1, since it may lead anywhere."""
        known = (self._of_kinds.get(kind, 1.0) for kind in kinds if kind != ABSENT.kind)
        return max(known, default=KEPT_MIN**2)

    def update(self) -> None:
        """Compute the prospects again, once enough steps have been added to justify the cost."""
        if self._added < len(self._edges) / 3:
            return
        # Count the edges by step, by step and former kind, and by resulting kind.
        counts = defaultdict[object, int](int)
        for (name, before, after), count in self._edges.items():
            counts[name] += count
            counts[name, before] += count
            counts[after] += count
        prospects = defaultdict[Kind, float](float)
        # A kind's own prospect is high if a rare step has left it, or if it has seldom been
        # reached.
        for (name, before, after), count in self._edges.items():
            prospects[before] = max(prospects[before], (count * counts[name]) ** -0.5)
            prospects[after] = max(prospects[after], DISCOUNT / counts[after])
        # This is the kind of an actor that does not exist. survey.py interns kinds, so they can be
        # compared by identity.
        absent = ABSENT.kind
        # A kind inherits the discounted prospect of each other kind that it leads to.
        moves = dict.fromkeys(
            (before, after)
            for _, before, after in self._edges
            if after is not absent and after is not before
        )
        for _ in range(STEPS_MAX):
            for before, after in moves:
                prospects[before] = max(prospects[before], DISCOUNT * prospects[after])
        self._of_kinds = prospects
        self._added = 0
        # Finally, compute the two averages that `of` returns.
        self._of_steps = {}
        for (name, before, after), count in self._edges.items():
            reached = 0.0 if after is absent else prospects[after]
            ratio = 1 if before is absent else reached / prospects[before]
            gain, kept = self._of_steps.get((name, before), (0.0, 0.0))
            share = count / counts[name, before]
            if before is not after and ratio >= 1:
                gain += share * reached
            kept += share * max(KEPT_MIN, min(1, ratio))
            self._of_steps[name, before] = gain, kept
