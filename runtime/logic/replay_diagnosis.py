"""Explains a replay that differs from what clients received: what fails now, what has changed, and
what the operator can do about it.

The log has only digests of the old outputs, so this names suspects. The replay's own failures are
known exactly.

*Outputs* are replies and events, and a *digest* is a running checksum of them. The difference lies
after the entry `digests.agreed`, whose digest still matched, and no later than `verdict.index`. A
*route* links a class of messages to the actor and the handler that take it.
"""

from collections.abc import Iterator
from itertools import islice

from attrs import evolve

from ...actors.determinism.handler_code import likely_causes
from ...actors.machine.failures import Failure
from ...actors.machine.machine import Machine
from ...actors.protocol.failure import Code
from ...actors.protocol.plain_text import one_line, shown
from ..protocol.replay_verdict import ReplayVerdict
from .replay_digests import NAMED_MAX, ReplayDigests

CAUSES_MAX = 3
RESTART_ADVICE = (
    "and start it again; a clean stop then takes a snapshot, after which you can make the change "
    "again."
)


def diagnosed(digests: ReplayDigests, machine: Machine, changes: str) -> ReplayVerdict:
    """Return the verdict on a differing replay, with an explanation and advice. `changes` names the
    libraries that have changed since the build first ran."""
    verdict = digests.verdict
    failures = [
        failure
        for (index, _), failure in machine.failures.recent.items()
        if digests.agreed < index <= verdict.index and failure.code is not Code.ORPHANED
    ]
    causes: list[str] = []
    if not changes:  # Search the handlers' code only if no changed library can be blamed.
        distinct_causes = dict.fromkeys(_causes(digests, machine))
        causes = list(islice(distinct_causes, CAUSES_MAX))
    sentences = [
        verdict.message,
        *(f"{_describe(failure, machine)}." for failure in failures[:NAMED_MAX]),
        f"{len(failures) - NAMED_MAX} more fail too." if len(failures) > NAMED_MAX else "",
        changes,
        f"A possible cause: {'; '.join(causes)}." if causes else "",
    ]
    message = " ".join(filter(None, sentences))
    return evolve(verdict, message=message, advice=_advice(failures, changes))


def _describe(failure: Failure, machine: Machine) -> str:
    """Say which handler fails in the replay, how, and at which line of its code."""
    handler = f"At {failure.index}.{failure.ordinal}, {failure.handler} for {shown(failure.key)}"
    if failure.code == Code.RAISED:
        what = f"raises {failure.error}" + (f": {failure.message}" if failure.message else "")
    else:
        what = f"fails with {failure.code}: {failure.message}"
    line = machine.refused_line(failure.index, failure.ordinal)
    if not line and failure.stack:
        line = " ({}:{})".format(*failure.stack[-1])
    return one_line(f"{handler} now {what}{line}")


def _causes(digests: ReplayDigests, machine: Machine) -> Iterator[str]:
    """Yield the likely causes of the difference, as found in the handlers' code.

    The handlers of the suspected commands come first. The other handlers of their actors follow,
    since any of them may have left a difference in the state, and timers are not among the
    suspects.
    """
    app, suspects = machine.app, digests.suspects
    # Without suspects, every type of actor is examined.
    actor_ids = {route.actor.id for route in suspects} or app.actor_types.keys()
    all_routes = *app.commands.values(), *app.timers.values(), *app.results.values()
    for route in dict.fromkeys((*suspects, *all_routes)):
        if route.actor.id in actor_ids:
            yield from likely_causes(route.method.function, app.sorts_sets(machine.active_rules))


def _advice(failures: list[Failure], changes: str) -> str:
    if changes:
        return f"To keep what clients received, put back those versions, {RESTART_ADVICE}"
    if any(failure.error == RecursionError.__name__ for failure in failures):
        return (
            "A handler has run at the very limit of its stack: in the next build, use a loop, or "
            "call sys.setrecursionlimit when the app is imported."
        )
    if any(failure.code == Code.REFUSED_CALL for failure in failures):
        return (
            "A cache that a query had filled may have hidden that call: in the next build, remove "
            "the call or put it under `with leftfold.unchecked():`."
        )
    return (
        "Python and the recorded libraries are unchanged. If other libraries or files that the app "
        f"uses have changed, put them back, {RESTART_ADVICE} Otherwise a handler is not deterministic: fix "
        "it in the next build."
    )
