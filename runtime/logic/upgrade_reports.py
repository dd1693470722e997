"""Tells operators what a change of the build has done to the data and to older clients."""

from collections.abc import Callable
from typing import Any

from ...actors.app import App
from ...actors.machine.legacy.releases.migration_history import MigrationHistory
from ...actors.machine.legacy.releases.upcaster_trials import warn_of_broken_methods
from ...actors.machine.machine import Machine
from ..replica.reporting import reporting


def report_upgrade(old: App, machine: Machine, report: Callable[[dict[str, Any]], None]) -> None:
    """The machine has just switched from `old` to another App."""
    with reporting("The report of an upgrade"):
        warn_of_broken_methods(old, machine.app)
        for name in machine.migrated:
            report({"notice": f"The migration {name} has run."})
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
        migrations = MigrationHistory(old, machine.app, machine.state)
        is_rollback = bool(machine.state.withdrawn_build)
        for name in old.migrations if is_rollback else ():
            if migrations.is_undone(name):
                warning = (
                    f"The rollback has dropped what the migration {name} wrote. The next build must "
                    "mark it `repeatable=True`, or restore those values in another one."
                )
                report({"warning": warning})
            elif name not in machine.app.migrations:
                warning = (
                    f"The rollback does not undo the migration {name}. If the next build needs it "
                    "to run again, give it a new name and `again=True`."
                )
                report({"warning": warning})
