"""What the machine runs: an App, under the rules and limits of the active build.

A program is derived from the App and the state, and never changes. When the build does, the machine
derives another program, and creates an executor for it.
"""

from typing import Self

from attrs import frozen

from .. import _native
from ..app import App
from ..determinism import address_hashes, python_versions, stack_allowance
from ..limits import Limits, enlarged
from ..machine_state.state import State
from ..protocol.build_record import BuildRecord, environment_of
from ..protocol.entry_rules import EntryRules
from ..protocol.rules import FIRST, Rules
from ..protocol.zone_files import zone_files_of


@frozen(eq=False, kw_only=True)
class Program:
    """Everything but the state that decides what a command does."""

    app: App
    build: BuildRecord | None
    """The active build, or None if the log has not named one."""
    rules: Rules
    limits: Limits
    """The limits in force, including any that the build or its cluster version has raised."""
    seed: int
    is_watched: bool
    """Whether handlers get the slow checks of tests (warnings/strict_mode.py)."""
    checks_calls: bool
    """Whether the calls and the nested values of handlers are checked."""
    entry_rules: EntryRules
    query_mode: int
    """The flags of handler_times.c under which queries run."""
    calls_max: int
    """How deeply a handler's calls may nest."""

    @classmethod
    def of(
        cls,
        app: App,
        state: State,
        limits: Limits,
        seed: int,
        *,
        strict: bool,
        checks_calls: bool | None,
    ) -> Self:
        """The program of the state's build. `checks_calls` overrules the log, unless it is None."""
        build = BuildRecord.read(state.build)
        rules = Rules(FIRST if build is None else build.rules)
        if checks_calls is None:
            # A build that was already active when these checks took effect is not subjected to
            # them.
            is_spared = build is not None and build.is_called(state.unchecked_build)
            checks_calls = rules.calls_checked and not is_spared
        sorts_sets = app.sorts_sets(rules)
        encodes_deques = rules.deques_encoded or app.has_deques
        recursion_limit = environment_of(state.build).recursion_limit or app.recursion_limit
        if rules.messages_enlarged:
            limits = enlarged(limits)
        return cls(
            app=app,
            build=build,
            rules=rules,
            limits=limits.raised(app.raised_limits) if rules.limits_adjustable else limits,
            seed=seed,
            is_watched=strict,
            checks_calls=checks_calls,
            entry_rules=EntryRules(
                rules,
                sorts_sets,
                encodes_deques,
                rules.object_keys_encoded,
                app.makes_utc(rules),
                zone_files_of(state.build, rules),
            ),
            query_mode=_query_mode(state, rules, sorts_sets, checks_calls),
            calls_max=stack_allowance.calls_max(recursion_limit, state.writer_python, rules),
        )

    @property
    def call_mode(self) -> int:
        """The flags under which all other handlers run."""
        return self.query_mode | (_native.CHECKED_CALLS if self.checks_calls else 0)


def _query_mode(state: State, rules: Rules, sorts_sets: bool, checks_calls: bool) -> int:
    mode = _native.PORTABLE_FLOATS if rules.floats_portable else 0
    mode |= _native.TRACKED_WRITES if rules.transactions else 0
    mode |= _native.SORTED_SETS if sorts_sets else address_hashes.call_mode()
    mode |= _native.BREAKPOINTS if rules.breakpoints_skipped else 0
    mode |= _native.LOGGED_SOURCES if rules.sources_logged and checks_calls else 0
    return mode | python_versions.call_mode(rules, state.writer_python)
