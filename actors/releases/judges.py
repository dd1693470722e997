"""Chooses the judge of a release, which decides whether the new build may take over the state. The
log does not record the verdict, so a replay must use the judge of that time:

the incoming build has cluster version 16 or later         judging/strict_judge.py
or it has version 10 or later, and `strict_releases=True`  judging/strict_judge.py
otherwise, if either build has version 9 or later          releases/frozen/version_9.py
otherwise                                                  releases/frozen/version_8.py

Most restarts need no judge, but all judges are imported at the start anyway. By the time that an
operator rolls back, another leftfold may have been installed over this one.
"""

from collections.abc import Collection
from contextlib import nullcontext
from functools import partial

from ..app import App
from ..machine_state.state import State
from ..protocol.build_record import BuildRecord
from ..protocol.rules import NEWEST, Rules
from ..snapshot.reader import LoadBuild
from .converting.build_change import rules_of
from .converting.former_timers import FormerTimers
from .frozen.version_8 import Version8Handover
from .frozen.version_9 import Handover
from .inspecting import upcaster_trials
from .judging.build_pair import BuildPair
from .judging.class_traits import classes_with_code
from .judging.stored_classes import changed_classes
from .judging.strict_judge import StrictJudge
from .judging.way_back import WayBack, switched_to
from .transfer import Transfer

NEWEST_RULES = Rules(NEWEST)


def transfer_for(
    old: App,
    new: App,
    state: State,
    rules: Rules = NEWEST_RULES,
    *,
    is_rollback: bool = False,
    is_rollout: bool = False,
    may_drop: bool = False,
    dropped_classes: Collection[str] = (),
    way_back: WayBack | None = None,
) -> Transfer:
    """Choose the judge of whether `new` may take over under `rules`, and return a transfer that
    holds it. Both Apps have the ids of the log."""
    timers = FormerTimers(state)
    if new.is_strict_under(rules):
        is_compared = compares_values(state, rules)
        builds = BuildPair(
            old,
            new,
            rules,
            is_rollback=is_rollback,
            compares_values=is_compared,
            is_rollout=is_rollout,
            way_back=way_back,
        )
        return Transfer(StrictJudge(builds, state, may_drop, dropped_classes), timers)
    checks_values = rules.stored_values_checked or rules_of(state.build).stored_values_checked
    frozen_judge = Handover if checks_values else Version8Handover
    judge = frozen_judge(old, new, state, timers, is_rollback, may_drop, dropped_classes, rules)
    return Transfer(judge, timers)


def goes_back(record: BuildRecord, state: State) -> bool:
    """Return whether this build is the one that was active before, or has the code from before the
    latest releases of data files."""
    code = BuildRecord.read(state.previous_code)
    if code is not None and record.is_called(code.name):
        return True
    previous = BuildRecord.read(state.previous_build)
    if previous is None:
        return False
    name = previous.name_beside(BuildRecord.read(state.build))
    return record == previous or record.is_called(name)


def way_back_to(record: BuildRecord, state: State, load: LoadBuild | None) -> WayBack:
    """Return what the judge needs if the switch to this build turns out to be a rollback: a way to
    load the active build's modules for its inverses, and the operator's option for messages."""
    active = BuildRecord.read(state.build)
    switch = partial(switched_to, load, active, record) if load and active else nullcontext
    return WayBack(switch, "--back" if goes_back(record, state) else "--now")


def compares_values(state: State, rules: Rules) -> bool:
    """Return whether the rule `values_compared` holds when a build with these rules takes over. It
    also holds if only the outgoing build has it, as in a rollback."""
    return rules.values_compared or rules_of(state.build).values_compared


def cache_changed_classes(old: App, new: App) -> None:
    """Compute and cache which classes differ between two builds. Doing that in advance keeps
    clients from waiting for it at the entry."""
    changed_classes(old, new)
    classes_with_code(new)


def try_upcasters(old: App, new: App, rules: Rules) -> None:
    """Try the upcasters on samples, if the release falls under the frozen rules. This step comes
    before any judge. Raises UpcastFailed."""
    if not new.is_strict_under(rules):
        upcaster_trials.try_upcasters(old, new, rules)
