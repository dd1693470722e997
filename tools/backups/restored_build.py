"""Which build of the app is active at a restored point. The app is not imported here."""

from ...actors import ledger
from ..history.builds import Builds, named_builds
from ..history.log_reader import History
from ..history.refused_builds import leave_out_refused, stored_build


def build_at(history: History, index: int) -> str | None:
    """Its name; None if the log is too old to name builds. Raises OperatorError."""
    stored = stored_build(history, index) if index in history.snapshots else None
    if stored is not None:
        return stored.name
    builds = Builds(ledger.app)  # Any App will do.
    builds.activations = [each for each in named_builds(history, builds.app) if each[0] <= index]
    leave_out_refused(builds, history)
    return builds.record_at(index).name if builds.activations else None
