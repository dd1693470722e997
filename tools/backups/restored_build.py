"""Which build of the app is active at a restored point. The app is not imported here."""

from ...actors import App, Command, Context, actor, handler, message
from ..history.builds import Builds, named_builds
from ..history.log_reader import History
from ..history.refused_builds import leave_out_refused, stored_build


@message(id=1)
class _Unused(Command[None]):
    """An actor class must handle some message."""


@actor(id=1, key=int)
class _Placeholder:
    """The machine that follows a log's builds needs an App, but runs none of its handlers."""

    @handler
    def ignore(self, command: _Unused, context: Context) -> None:
        """Never called."""


def build_at(history: History, index: int) -> str | None:
    """The name of the build that is active at this entry; None if the log is too old to name
    builds. Raises OperatorError."""
    stored = stored_build(history, index) if index in history.snapshots else None
    if stored is not None:
        return stored.name
    builds = Builds(App(actors=[_Placeholder]))
    builds.activations = [each for each in named_builds(history, builds.app) if each[0] <= index]
    leave_out_refused(builds, history)
    return builds.record_at(index).name if builds.activations else None
