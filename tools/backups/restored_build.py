"""Which build of the app is active at a restored point. The app is not imported here."""

from ..history.builds import Builds, named_builds
from ..history.log_reader import History
from ..history.refused_builds import leave_out_refused, stored_build


def build_at(history: History, index: int) -> str | None:
    """The name of the build that is active at this entry; None if the log is too old to name
    builds. Raises OperatorError."""
    stored = stored_build(history, index) if index in history.snapshots else None
    if stored is not None:
        return stored.name
    builds = Builds(None)
    builds.activations = named_builds(history)
    leave_out_refused(builds, history, index, index)
    is_named = any(at <= index for at, _ in builds.activations)
    return builds.record_at(index).name if is_named else None
