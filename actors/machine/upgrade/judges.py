"""Chooses the judge of a release.

the incoming build is strict, from cluster version 10 on   judging/strict_judge.py
otherwise, if either build has version 9 or later          legacy/releases/version_9.py
otherwise                                                  legacy/releases/version_8.py
"""

from collections.abc import Collection, Iterable

from ...app import App
from ...context import Output
from ...machine_state.state import State
from ...protocol.rules import NEWEST, Rules
from ..legacy.releases.migration_review import MigrationReview
from ..legacy.releases.version_8 import Version8Handover
from ..legacy.releases.version_9 import Handover
from .converting.build_change import rules_of
from .converting.former_state import FormerState
from .converting.timer_successors import TimerSuccessors
from .judge_protocol import Judge
from .judging.audit import Audit
from .judging.build_pair import BuildPair
from .judging.message_check import MessageCheck
from .judging.strict_judge import StrictJudge
from .report import Drop

NEWEST_RULES = Rules(NEWEST)


def judge_for(
    old: App,
    new: App,
    state: State,
    rules: Rules = NEWEST_RULES,
    *,
    is_rollback: bool = False,
    may_drop: bool = False,
    dropped_classes: Collection[str] = (),
) -> Judge:
    """The judge of whether `new` may take over under `rules`. Both Apps have the ids of the log."""
    if new.is_strict_under(rules):
        builds = BuildPair(old, new, rules, is_rollback=is_rollback)
        return StrictJudge(builds, state, may_drop, dropped_classes)
    checks_values = rules.stored_values_checked or rules_of(state.build).stored_values_checked
    frozen = Handover if checks_values else Version8Handover
    judge = frozen(old, new, state, is_rollback, may_drop, dropped_classes, rules)
    if rules.upcasts_followed:
        builds = BuildPair(old, new, rules, is_rollback=is_rollback)
        judge.observer_for = Audit(MessageCheck(builds, state), bool(judge.pending))
    return judge


def judge_migrations(
    judge: Judge,
    state: State,
    former: FormerState,
    successors: TimerSuccessors,
    outputs: Iterable[Output],
) -> None:
    """Raises BuildRefused if the migrations that have led to this state must be rolled back."""
    former.check_reads()
    if isinstance(judge, StrictJudge):
        judge.judge_migrations(outputs)
    else:
        assert isinstance(judge, Handover)
        MigrationReview(judge, state, former, successors).judge(outputs)


def drops_found_by(judge: Judge) -> list[Drop]:
    """What the release drops. Call it after `judge.judge`, and before the timers are set aside."""
    if isinstance(judge, StrictJudge):
        return sorted(judge.drops())
    assert isinstance(judge, Handover)
    audit = judge.observer_for
    return sorted(audit.drops(judge.checks)) if isinstance(audit, Audit) else []
