"""Tells operators what a change of the build has done to the data, to access and to older clients.

A *build* is one version of the app's code, and a *switch* replaces the active build. A *withdrawn*
build is one that was rolled back, aborted or refused. Here `old` is the app that was active before
the switch, and `new` the one after it. So in a rollback, `old` is the more recently written code.
"""

from collections.abc import Callable, Collection, Iterator
from typing import Any

from ...actors.app import App
from ...actors.machine.machine import Machine
from ...actors.releases.activation import ABORTED
from ...actors.releases.predicting import advice
from ...actors.releases.predicting.access_changes import widenings_between
from ...actors.releases.predicting.conversion_check import release_findings
from ...actors.releases.predicting.older_clients import added_arguments
from ..replica.reporting import reporting

NAMED_MAX = 10


def report_upgrade(
    old: App, machine: Machine, warnings: list[str], report: Callable[[dict[str, Any]], None]
) -> None:
    """Report that the machine has switched from `old` to another App. `warnings` come from
    `upgrade_warnings`."""
    with reporting("The report of an upgrade"):
        advice.warn_of_broken_methods(old, machine.app)
        for name in machine.migrated:
            report({"notice": f"The migration {name} has run."})
        for name in machine.release.undone:
            report({"notice": f"The inverse of the migration {name} has run."})
        for problem in machine.dropped_values:
            report(
                {
                    "warning": f"Values were dropped, as the operator or a migration has allowed: {problem}."
                }
            )
        for problem in machine.given_up:
            report(
                {"warning": f"Some stored messages can no longer be retried or read: {problem}."}
            )
        for drop in machine.release.drops:
            if drop.is_declared:
                report({"notice": f"The release drops {drop}, as declared."})
        for warning in warnings:
            report({"warning": warning})


def upgrade_warnings(
    old: App, machine: Machine, widenings: list[str] | None = None, called: Collection[int] = ()
) -> list[str]:
    """Return what operators should know about the switch from `old` that the machine has just made.

    `widenings` describes how the switch widens access. If it is None, this reads the sources of
    both builds to find out. `called` has the ids of the messages that this replica has handled.
    """
    new, warnings = machine.app, list[str]()
    with reporting("The report of an upgrade"):
        if machine.state.withdrawn_build:  # The switch was a rollback.
            warnings += _data_file_warnings(machine)
            warnings += _lost_method_warnings(old, new, called)
            warnings += _lost_argument_warnings(old, new)
        if widenings is None:
            warnings += widenings_between(old, new, machine.state)
        else:
            warnings += widenings
        if machine.state.withdrawn_build or machine.release.undone:
            warnings += machine.release.warnings
            warnings += _migration_warnings(old, machine)
        else:
            warnings += machine.release.warnings + advice.advice_for(new)
            findings = release_findings(old, new, machine.migrated)
            warnings += (finding.sentence for finding in findings)
    return warnings


def describe_withdrawn_build(machine: Machine) -> str:
    """Say why the build with which this replica was started is not the active one."""
    assert machine.build is not None
    state = machine.state
    is_refused = machine.refused_name == state.withdrawn_build
    refusal = state.build_refusal or (machine.refused_build if is_refused else "")
    remedy = "To activate the new one, run `leftfold upgrade --now`"
    if refusal == ABORTED:
        fate = "was aborted by an operator"
    elif refusal:
        fate = "was refused"
        remedy = "Release corrected code, or correct the data and run `leftfold upgrade --now`"
    elif machine.active_rules.refusals_remembered:
        fate = "was rolled back"
    else:  # Under older cluster versions, the state does not record which of the two it was.
        fate = "was rolled back or aborted"
    return (
        f"Build {state.withdrawn_build} of the app, with which this replica was started, {fate}, so "
        f"build {machine.build.name} stays active. {remedy}."
    )


def _data_file_warnings(machine: Machine) -> Iterator[str]:
    """Yield a warning if a rollback has changed only data files, and left the code as it was.

    The name of the withdrawn build then begins with the active build's name.
    """
    state = machine.state
    if machine.build is None or not state.withdrawn_build.startswith(machine.build.name):
        return
    remedy = "start all replicas with it"
    if state.previous_build:
        remedy = "run `leftfold upgrade --back` again"
    yield (
        "The last release changed only data files, so only those were rolled back. To return to "
        f"the previous code, {remedy}."
    )


def _lost_method_warnings(old: App, new: App, called: Collection[int]) -> Iterator[str]:
    """Name the methods that have been called, and that clients can no longer call."""
    kept = _client_methods(new)
    lost = sorted(
        name for id, name in _client_methods(old).items() if id in called and id not in kept
    )
    if lost:
        yield (
            f"The withdrawn build has had calls of {_listed(lost)}, which this build lacks. Such "
            "calls now fail: put back the old caller function, routes, clients and pages."
        )


def _lost_argument_warnings(old: App, new: App) -> Iterator[str]:
    """Name the arguments that the withdrawn build had added, and that the rollback removes."""
    if lost := sorted(added_arguments(new.shared_schema(), old.shared_schema())):
        yield (
            f"This build lacks {_listed(lost)}. A call that passes such an argument now fails, and "
            "one that relies on its default runs without it: put back the old clients and pages."
        )


def _listed(names: list[str]) -> str:
    rest = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {rest} more" if rest > 0 else "")


def _client_methods(app: App) -> dict[int, str]:
    """Return the names of the methods that clients may call, by message id."""
    routes = app.commands | app.queries
    return {id: route.method.name for id, route in routes.items() if not route.method.internal}


def _migration_warnings(old: App, machine: Machine) -> Iterator[str]:
    """Say what the next build has to do about the migrations that were rolled back."""
    for name, route in old.migrations.items():
        if route.message_id not in machine.app.messages and name not in machine.release.undone:
            yield (
                f"The rollback does not undo the migration {name}. If the next build has it, it needs "
                '`after_rollback="run"` or `after_rollback="skip"`.'
            )
