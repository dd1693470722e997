"""The remedy for each of leftfold's limits, and the warning that an app has used more than half of
a limit.

From cluster version 8 on, the remedies are part of errors, and so of replies. Rewording one
therefore needs a new cluster version (protocol/rules.py). The warning is never replicated. Callers
compare the count with the limit before they call `near_limit`, so that the common case costs no
call.
"""

import inspect
from contextlib import suppress
from types import FrameType
from typing import Any

from .app_warnings import MACHINE, NOT_THE_APP, UNKNOWN, Listener, running_handler, warn

NEAR_LIMIT = "W501"
BATCHING = "leftfold.actors.cache", "leftfold.actors.fix."
"""The modules whose commands and replies hold as many Redis commands or FIX messages as fit."""

OUTPUTS_REMEDY = (
    "use context.for_each, or raise App(outputs_per_command_max=...) if it must be atomic"
)
TIMERS_REMEDY = "raise App(timers_max=...)"
DEBTS_REMEDY = "finish or discard them with `leftfold jobs`"
JOBS_REMEDY = "start fewer and larger ones"
BYTES_REMEDY = "keep the data in an actor, send its key, and read it with a query"
AUDIENCE_REMEDY = "emit the event several times, each with a part of the audience in `to=`"
CLASS_AUDIENCE_REMEDY = 'give the class audience="current", so that its events store no callers'
CLASS_AUDIENCE_RISK = ". Whoever joins later can then fetch them too"
"""A sentence that only the warning adds to the remedy, since the error's text is replicated."""
REPLY_REMEDY = "return less, and read the rest with a query"
REQUEST_REMEDY = "send the data in several parts"
RESULT_REMEDY = "store the data elsewhere, and return where it is"
KEY_REMEDY = "use an id or a hash as the key, and keep the text in a field"
CHANGES_REMEDY = "use context.for_each, or split the work with timers"
LEVELS_REMEDY = "keep the parts in a dict, and link them by their keys"
DEPTH_REMEDY = "use a loop, or continue in a timer"
ACTORS_REMEDY = "delete actors, or keep small records in a Table"
SESSIONS_REMEDY = "share one client in each process, and close the others"
LEAVING_REMEDY = "use `onLeave` and `presence` on fewer pages"
HOLDS_REMEDY = "release those that have ended, with `leftfold streams --release`"
SOURCES_REMEDY = "forget those that have ended, with `leftfold streams --forget`"


def near_limit(what: str, used: int, limit: int, remedy: str, *, at: object = None) -> None:
    """Warn, once for each method, that the method has reached `used` of a limit. `what` names the
    thing counted, as in "bytes in a reply". `at` is the method's function; by default, the one that
    is running."""
    if Listener.current is None:
        return
    with suppress(RecursionError):  # A warning changes no result.
        at = at or _running_method()
        name = getattr(at, "co_qualname", None) or getattr(at, "__qualname__", "The app")
        if used < limit:
            comparison = "over half of"
        elif used == limit:
            comparison = "which is"
        else:
            comparison = "more than"
        problem = f"{name} has reached {used:,} {what}, {comparison} the limit of {limit:,}"
        warn(NEAR_LIMIT, problem, remedy[:1].upper() + remedy[1:], at=at, about=(what, limit))


def near_size_limit(what: str, used: int, limit: int, remedy: str, method: Any) -> None:
    """Warn that a method's arguments or reply are near their limit, unless leftfold fills them on
    purpose."""
    if not str(method.__module__).startswith(BATCHING):
        near_limit(what, used, limit, remedy, at=method)


def _running_method() -> object:
    """Return the code object of the app's outermost frame within the running command."""
    frame: FrameType | None = inspect.currentframe()
    outermost = None
    while frame is not None and (module := str(frame.f_globals.get("__name__"))) != MACHINE:
        if module.partition(".")[0] not in NOT_THE_APP:
            outermost = frame.f_code
        frame = frame.f_back
    return outermost or running_handler() or UNKNOWN
