"""Chooses the judge of a release. Most restarts need none, so each is imported when it is chosen.

the incoming build is strict, from cluster version 10 on   judging/strict_judge.py
otherwise, if either build has version 9 or later          legacy/releases/version_9.py
otherwise                                                  legacy/releases/version_8.py
"""

from collections.abc import Collection

from ...app import App
from ...machine_state.state import State
from ...protocol.rules import NEWEST, Rules
from .converting.build_change import rules_of
from .judge_protocol import Auditor, Judge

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
        from .judging.build_pair import BuildPair
        from .judging.strict_judge import StrictJudge

        builds = BuildPair(old, new, rules, is_rollback=is_rollback)
        return StrictJudge(builds, state, may_drop, dropped_classes)

    from ..legacy.releases.auditing import GuardedAudit
    from ..legacy.releases.version_8 import Version8Handover
    from ..legacy.releases.version_9 import Handover

    checks_values = rules.stored_values_checked or rules_of(state.build).stored_values_checked
    frozen = Handover if checks_values else Version8Handover
    judge = frozen(old, new, state, is_rollback, may_drop, dropped_classes, rules)
    if rules.strict_releases:
        judge.audit = GuardedAudit(_auditor_for(old, new, state, rules, is_rollback=is_rollback))
    return judge


def _auditor_for(old: App, new: App, state: State, rules: Rules, *, is_rollback: bool) -> Auditor:
    from .judging.audit import Audit
    from .judging.build_pair import BuildPair

    return Audit(BuildPair(old, new, rules, is_rollback=is_rollback), state)


def try_upcasters(old: App, new: App, rules: Rules) -> None:
    """The first of the frozen verdicts, which is older than any judge. Raises UpcastFailed."""
    if not new.is_strict_under(rules):
        from ..legacy.releases import upcaster_trials

        upcaster_trials.try_upcasters(old, new, rules)
