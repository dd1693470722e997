"""Analyzes the offered build before the replica serves.

The results depend on code alone, and are cached. Without this, they would be computed in or around the
entry that activates the build, while clients wait. No verdict depends on whether it has run.
"""

from contextlib import suppress

from ...actors.app import App
from ...actors.errors import DefinitionError
from ...actors.machine.machine import Machine
from ...actors.machine.upgrade.converting.build_change import ids_with
from ...actors.machine.upgrade.judges import cache_changed_classes
from ...actors.machine.upgrade.predicting.declared_access import access_of
from ...actors.machine.warnings.declaration_warnings import analyze_declarations
from ...actors.machine.warnings.hidden_state import HiddenState
from ...actors.protocol.build_record import BuildRecord
from ..replica.reporting import reporting


def analyze_app(app: App) -> None:
    """Compute what depends on the offered code alone."""
    app.schema_json()
    _ = app.rejections
    with reporting("The analysis of the app"):
        analyze_declarations(app)
        access_of(app)
        HiddenState.of(app)


def analyze_release(machine: Machine, offered: BuildRecord) -> None:
    """Compare the offered build with the active one, for the release and for its rollback."""
    active = machine.build
    if machine.load is None or active is None or offered.is_called(active.name):
        return
    old = machine.app
    old.schema_json()  # Each build is described while its own modules are loaded.
    with reporting("The analysis of the active build"):
        access_of(old)
    try:
        with suppress(DefinitionError):  # The entry refuses the build for it.
            new = machine.load(offered)
            new = new.numbered(ids_with(new, old, machine.state))
            cache_changed_classes(old, new)
            cache_changed_classes(new, old)
    finally:
        machine.load(active)
