"""Tells a tool about the executions that neither an entry's slots nor its replies describe.

A timer has no slot and no reply, and a command inside a system request is answered in that
request's terms. A witness only listens: nothing that it does may change the state or the outputs.
Replicas use this class, which ignores everything; the subclasses that take notes are in
tools/history.
"""

from collections.abc import Sequence

from ...context import Output
from ...machine_state.timers import Timer
from ...post import EncodedCommand
from ...protocol.slot_layout import Status
from ...schema.routes import Route

Position = tuple[int, int]


class Witness:
    """Receives reports of executions, and ignores them. A timer or a result has succeeded unless
    `failed` follows at the same position."""

    def command(
        self,
        position: Position,
        command: EncodedCommand,
        cause: object,
        answer: tuple[int, int, bytes],
    ) -> None:
        """A will, or a command inside a system request, has been answered."""

    def timer(self, position: Position, timer: Timer, is_scheduled: bool) -> None:
        """A timer is about to run."""

    def job_step(self, position: Position, job: int, route: Route, key: bytes, body: bytes) -> None:
        """The job with this id is about to visit an actor, or to call its final method."""

    def result(
        self, position: Position, actor_type: int, key: bytes, message: object, result: object
    ) -> None:
        """An actor is about to get the result of an effect, or a returned post."""

    def committing(self, position: Position, outputs: Sequence[Output]) -> None:
        """A step has succeeded, and these outputs are about to take effect. A step that sets and
        cancels no timers may not be reported."""

    def migrated(self, position: Position, routes: Sequence[Route]) -> None:
        """Receive the migrations that have just run, as one transaction."""

    def failed(self, position: Position, status: Status, reason: object) -> None:
        """Note that the execution at this position did not take effect. Only the first call for a
        position names the cause, since an importer's request also passes on the failure of its
        command."""
