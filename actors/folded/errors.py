"""The exceptions that `Folded`, the test harness for apps, raises. The error of a failed command is
also an instance of the class that a real client would raise."""

from functools import cache
from typing import Any

from ...runtime.client.errors import FAILURES
from ..errors import ActorsError
from ..protocol.slot_layout import Status


class CommandFailed(ActorsError):
    """Raised by `Folded` if a command, query, timer or effect result fails with an error other
    than `Rejected`. The exception is also an instance of the class that a client would raise, such
    as `ActorFailed`.
    """

    def __init__(self, status: Status, text: str) -> None:
        Exception.__init__(self, f"{status.name}: {text}")
        self.status = status
        self.text = self.reason = text

    def __str__(self) -> str:
        return self.args[0]  # Avoid the wording of the client's class.

    def __reduce__(self) -> tuple[Any, ...]:
        return failure_for, (self.status, self.text), vars(self)


class UpgradeRefused(ActorsError, AssertionError):
    """The new App would misread or drop the old App's data, or a new migration failed."""


@cache
def _error_class(status: int) -> type[CommandFailed]:
    """Create a class with the name of the client's, so that a test can catch it by that name."""
    if (of_client := FAILURES.get(status)) is None:
        return CommandFailed
    return type(of_client.__name__, (CommandFailed, of_client), {"__module__": "leftfold"})


def failure_for(status: Status, text: str) -> CommandFailed:
    """Create the error for a reply with this status."""
    return _error_class(status)(status, text)
