"""Forecasts whether a switch of builds that an operator has asked for would be refused without
consent to lose values. The operator can then be told before the state has been converted.

To examine an actor takes a fraction of the time to convert it. So the preparation for the switch
(converting/preparation.py) begins with this *survey*, in slices between log entries. The result is
only a forecast: commands change actors meanwhile, and the verdict is given at the switch.
"""

from collections.abc import Callable, Mapping

from attrs import Factory, define

from ... import _native
from ..converting.findings import Findings, Instances
from ..converting.slice_sizes import HUGE_VALUES, STEP_MIN, cost_of
from ..judging.actor_check import ActorCheck
from .refusal_reasons import RefusalReasons


@define(eq=False)
class _Walk:
    """A pass that examines the actors of one type, in their order of creation."""

    check: ActorCheck
    source: Instances
    """The live actors of this type, by key. Commands change them between steps."""
    shape: _native.Shape
    left: int
    """The most actors that are still to be examined. Without this limit, the pass might never end
    while commands create more."""
    is_complete: bool = True
    """False if the walk has passed over some actors."""
    _latest: Instances = Factory(Instances)
    """The actors of the latest step."""

    def step(self) -> int:
        """Examine a few more actors, and return their cost."""
        # Resume after the last actor of the previous step that still exists. One that was deleted
        # and created again does not count, since its key has moved to the end.
        kept = [key for key, actor in self._latest.items() if self.source.get(key) is actor]
        if self._latest and not kept:
            self.is_complete, self.left = False, 0
            return 0
        batch, cost = Instances(), 0
        for key in _native.keys_after(self.source, kept[-1] if kept else None, STEP_MIN):
            values = _native.count_values(self.shape, self.source[key], HUGE_VALUES)
            # Give up at a huge actor: clients would have to wait for it here, and again at the
            # switch.
            if values >= HUGE_VALUES:
                self.is_complete, self.left = False, 0
                return cost
            batch[key] = self.source[key]
            cost += cost_of(values)
            if cost >= STEP_MIN:
                break
        self.check.examine(batch)
        self._latest = batch
        self.left = max(0, self.left - len(batch)) if batch else 0
        return cost

    def findings(self) -> Findings:
        """Return the findings, without those about deleted actors, which a refusal could not
        quote."""
        findings = self.check.findings
        keys = {key for table in findings.tables for key in table if key not in self.source}
        findings.forget(keys)
        return findings


class Survey:
    """A survey of the actor types that can be judged without converting them. Use it with the new
    build loaded."""

    def __init__(self, reasons: RefusalReasons) -> None:
        self._reasons = reasons
        self._walks: dict[int, _Walk] = {}
        for id, check in reasons.new_checks().items():
            if not check.converts:
                actors = reasons.state.actors[id]
                shape = reasons.builds.old.shapes.classes[check.old.cls]
                self._walks[id] = _Walk(check, actors, shape, len(actors))

    @property
    def backlog(self) -> int:
        """About how many actors are left to examine; 0 only if none is."""
        return sum(walk.left for walk in self._walks.values())

    def advance(self, budget: int, is_late: Callable[[], bool]) -> int:
        """Examine about `budget` actors, or fewer if time runs out. Return the unused budget."""
        for walk in self._walks.values():
            while walk.left and budget > 0:
                budget -= walk.step()
                if is_late():
                    return 0
        return budget

    def forecast(self, converted: Mapping[int, Findings]) -> str:
        """Return the forecast refusal, given the findings about the types that have been converted.

        Return "" if the actors give no reason for one. Also return "" if some actors were skipped,
        since the text has to name everything that an operator's consent would drop.
        """
        if not all(walk.is_complete for walk in self._walks.values()):
            return ""
        findings = {**converted, **{id: walk.findings() for id, walk in self._walks.items()}}
        builds, actors = self._reasons.builds, self._reasons.state.actors
        lost_classes = builds.old.actor_types.keys() - builds.new.actor_types.keys()
        tables = (table for each in findings.values() for table in each.tables)
        # Each table lists the actors that have one kind of finding.
        actors_give_reason = any(tables) or any(actors.get(id) for id in lost_classes)
        if not actors_give_reason:
            # Only the stored messages could still cause a refusal. Asking the judge about those
            # would make clients wait, and the switch asks anyway.
            return ""
        return self._reasons.given(findings, broken_indexes=[])
