"""Lets an `Auditor` count what a release drops, and keeps it from having any say in the verdict.

The auditor follows today's rules. It sees an actor only after the frozen check has, and whatever it
raises becomes a warning.
"""

from collections.abc import Callable, Iterable, Mapping

from attrs import frozen

from ....versions import Fields
from ...upgrade.converting.findings import Holders
from ...upgrade.judge_protocol import Auditor
from ...upgrade.report import ReleaseReport

Observer = Callable[[Fields, list[Fields]], Iterable[object]]
"""Returns the losses of an actor, given its stored fields and the result of each upcaster."""
UNCOUNTED = "leftfold could not count all the values that this release drops."
"""A warning. It also stands in for the losses of an actor on which the auditor has failed."""


@frozen
class GuardedAudit:
    """An auditor that cannot fail."""

    _auditor: Auditor

    def observer_for(self, actor_type: int) -> Observer:
        """The observer of one actor type."""

        def observe(stored: Fields, results: list[Fields]) -> list[object]:
            try:
                return [*self._auditor.losses_of(actor_type, stored, results)]
            except MemoryError:
                raise
            except Exception:  # noqa: BLE001 (the caller would take it for a reason to refuse)
                return [UNCOUNTED]

        return observe

    def report(self, audited: Mapping[int, Holders[object]], report: ReleaseReport) -> None:
        """Fill in the drops, given what the observers have returned, by actor type."""
        is_complete = not any(UNCOUNTED in holders for holders in audited.values())
        losses = {
            id: {loss: keys for loss, keys in holders.items() if loss is not UNCOUNTED}
            for id, holders in audited.items()
        }
        try:
            report.drops = sorted(self._auditor.drops(losses))
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (a report must not end the activation)
            is_complete = False
        if not is_complete:
            report.warnings.append(UNCOUNTED)
