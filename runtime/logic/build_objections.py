"""Reads the reasons that a replica's local files give against activating the build that it was
started with (the *offered* build).

A restore often undoes a bad release whose code is still installed. So the first start of a restored
directory refuses any other code or data files. The log records that refusal, and the build then waits
for an operator on every replica, as after a rollback.

This module also reads the saved schema beside the code. The check of a new build for mistakes
(*screening*) learns from it which release each conversion came from.
"""

from pathlib import Path

from attrs import frozen

from ...actors.machine.machine import Machine
from ...actors.protocol.build_record import BuildRecord
from ...actors.releases.predicting.schema_check import SAVED_NAME, check_saved
from ...actors.schema.compatibility import decode_schema
from ...actors.schema.field_compatibility import Schema
from ..replica.durable_files import sync_directory
from ..replica.identity import RESTORED_NAME

RESTORED = (
    "this cluster was just restored, and keeps its restored build. If the installed code is what "
    "you want, run `leftfold upgrade --now`"
)


@frozen
class LocalFiles:
    """The data directory, and that of the offered code."""

    directory: Path
    app_directory: Path

    def keeps_restored_build(self, machine: Machine, offered: BuildRecord) -> bool:
        """Return whether the offered build must be refused because this directory was just
        restored.

        Once the log has activated or withdrawn that build, this removes the restore's marker file,
        and never returns True again.
        """
        marker, active = self.directory / RESTORED_NAME, machine.build
        if not marker.exists():
            return False
        # Without its sources in the log, the restored build could not run here.
        can_keep = active is not None and bool(active.sources)
        active_name = active.name_beside(offered) if active else ""
        decided_names = (machine.state.withdrawn_build, active_name)
        if can_keep and not any(offered.is_called(name) for name in decided_names):
            return True
        marker.unlink()
        sync_directory(self.directory)
        return False

    def saved_schema(self) -> Schema | None:
        """Read the saved schema. Return None if the file is missing or damaged, which
        `leftfold schema check` reports."""
        try:
            schema = decode_schema((self.app_directory / SAVED_NAME).read_bytes())
            check_saved(schema)
        except OSError, ValueError:
            return None
        return schema
