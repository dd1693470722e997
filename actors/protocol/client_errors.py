"""Defines `Forbidden` and its base classes. They are errors of a client, but live here because
handlers raise and catch `Forbidden` too.

All other errors of a client are in runtime/client/errors.py, which also shows how they are related.
"""

from typing import Any

from .. import _native
from ..base_error import LeftfoldError

Position = tuple[int, int, int]
"""A position in the log: an entry's index, a command's ordinal in it, and the number of one of that
command's events."""
LAST_EVENT = 0xFFFF_FFFF
"""The greatest event number. A position with it comes after all events of its command."""


class AnsweredPosition(tuple[int, int, int]):
    """The position of an answer that this process has received.

    A cluster that was restored from a backup normally wants a cluster id along with a position,
    since the position may be from the original cluster. This class shows that the position is
    recent, so it needs no id. That would not hold for a saved copy, so pickling makes it a plain
    tuple.
    """

    __slots__ = ()

    def __reduce__(self) -> tuple[Any, ...]:
        return tuple, (tuple(self),)


class ClientError(LeftfoldError):
    """The base class of a client's errors. `applied` and `may_retry` say what is safe to do next.

    ```python
    try:
        client.ask("alice", Account.deposit(100))
    except Unknown as unknown:
        client.resolve(unknown)
    except ClientError as error:
        print("try again later" if error.may_retry else f"applied: {error.applied}")
    ```
    """

    applied: bool | None = None
    """Whether the command changed anything; None if that is unknown."""
    may_retry: bool = False
    """Whether a retry makes sense: the request changed nothing, and may succeed later."""

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, a copy or an unpickled error is made by calling the class with `args`. That
        # holds only the message here, and subclasses need more arguments.
        return _blank, (type(self), self.args), vars(self)


def _blank(cls: type[ClientError], args: tuple[object, ...]) -> ClientError:
    error = cls.__new__(cls)
    error.args = args
    return error


class RequestFailed(ClientError):
    """The cluster answered with the error `reason`, at the log position `index` and `ordinal`. The
    command was not applied, unless the error is `AnswerForgotten`, `ReplyTooLarge` or possibly
    `OutOfOrder`."""

    applied = False

    def __init__(self, reason: str, index: int = 0, ordinal: int = 0) -> None:
        super().__init__(reason)
        self.reason = reason
        self.index = index
        self.ordinal = ordinal

    @property
    def position(self) -> Position:
        """The log position at which the request failed. A query's position is the end of the last
        entry that it saw. Subscribe after this position to get the events emitted since then."""
        return AnsweredPosition((self.index, self.ordinal, LAST_EVENT))


class RequestRefused(RequestFailed):
    """The cluster has refused the request, so it has changed nothing."""


class _Omitted(str):
    """The default of an argument, which differs from every string that a caller can pass."""


OMITTED = _Omitted()


class Forbidden(RequestRefused):
    """The caller is not permitted to make this request: the role of the client's token, the `allow=`
    of the method, or the handler has refused it. A handler may raise it, with or without a reason, to
    roll the command back and refuse its caller."""

    def __init__(self, reason: str = OMITTED, index: int = 0, ordinal: int = 0) -> None:
        if reason is OMITTED and _needs_reason():
            raise TypeError(NO_REASON)
        super().__init__("" if reason is OMITTED else reason, index, ordinal)


NO_REASON = "RequestFailed.__init__() missing 1 required positional argument: 'reason'"
"""The error that Python itself gave for `Forbidden()` while the reason was required. Replies from
before the rule `handlers_forbid` may hold it, so a replay must give the same text."""


def _needs_reason() -> bool:
    """Return whether a handler is running under rules that require a reason for `Forbidden`."""
    try:
        context: Any = _native.active_context()
    except RuntimeError:  # No handler is running.
        return False
    return not context._rules.handlers_forbid


def name_publicly(*classes: type) -> None:
    """Make tracebacks show these classes under the name by which users import them."""
    for cls in classes:
        cls.__module__ = "leftfold"


name_publicly(RequestFailed, RequestRefused, Forbidden)
