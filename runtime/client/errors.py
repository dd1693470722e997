"""What a client call can raise: one class for each way it can end without a reply.

Rejected                  the handler rejected it, with a reason; nothing changed
ClientError
├── RequestFailed         the request was answered with an error
│   ├── ActorFailed       the handler raised: nothing changed
│   ├── Quarantined       the actor is out of service, since the replicas disagreed about it
│   ├── AnswerForgotten   the command was applied, and its reply is no longer kept
│   ├── ReplyTooLarge     the command was applied, and its reply cannot be sent
│   ├── OutOfOrder        the cluster has lost an earlier request, and perhaps this one's outcome
│   └── RequestRefused    the cluster refused it, and nothing changed:
│                         UnknownMessage, BadRequest, NoSuchActor, Forbidden …
├── SessionExpired        the session is gone, and with it the outcome of this command
├── Unknown               no answer in time: applied or not, `resolve` will tell
├── NotApplied            a request of an earlier process was not applied, and never will be
├── Unreadable            the class of a reply or an event differs from this client's
├── DiskFull              the disk is full: the command was not applied, and never will be
├── MemoryFull            the same for memory
├── TimedOut              a query was not answered in time
│   └── QueryOverloaded   the cluster had too much to do
├── EventsLost            a subscription asked for events that are no longer kept
└── Disconnected          there is no connection
    ├── Overloaded        the cluster had too much to do: the command has not run, and never will
    ├── ClientClosed      the client was closed while the request waited
    └── WrongCluster      the replica belongs to another cluster

All of them say what is known: `applied` says whether the command changed anything, and `may_retry`
whether it may be sent again. Check these attributes rather than the class, since a subclass may
differ from its base.

`Rejected` is the actors' own class, so that handler tests and clients catch the same exception. A
subclass of it arrives as that class (actors/replies/rejections.py). Handlers raise `Forbidden` too, so it and
its bases are defined in actors/protocol/client_errors.py.
"""

import re
from typing import Any

from leftfold.names import names_of

from ...actors.checks.notices.limit_warnings import SESSIONS_REMEDY
from ...actors.errors import Rejected
from ...actors.protocol.client_errors import ClientError as ClientError  # noqa: PLC0414
from ...actors.protocol.client_errors import Forbidden as Forbidden  # noqa: PLC0414
from ...actors.protocol.client_errors import RequestFailed as RequestFailed  # noqa: PLC0414
from ...actors.protocol.client_errors import RequestRefused as RequestRefused  # noqa: PLC0414
from ...actors.protocol.client_errors import name_publicly
from ...actors.protocol.error_texts import is_undecided_guard
from ...actors.protocol.slot_layout import Status
from ...actors.replies.rejections import decode_rejection
from ..protocol.client_frames import END_OF_INDEX, Answer, Position, Reply


class Disconnected(ClientError):
    """There is no connection to the cluster. Check `may_retry` before resending, because with the
    subclasses `ClientClosed` and `WrongCluster` the command may have been applied."""

    applied = False
    may_retry = True


class Overloaded(Disconnected):
    """The cluster was too busy to run the command before the deadline. The command has not run, and
    never will."""


class ClientClosed(Disconnected):
    """The client was closed, or was inherited through a fork. A pending command may have been
    applied."""

    applied = None
    may_retry = False
    request: int | None = None
    """The number of the pending command. Pass it to `resolve` after resuming the session."""


class WrongCluster(Disconnected):
    """The replica at this address belongs to another cluster, as after a restore: see the option
    `on_restore`. A pending command may have been applied."""

    applied = None
    may_retry = False


class Unknown(ClientError):
    """No reply arrived in time, so the command may or may not be applied. Call `resolve(unknown)`."""

    session_id: bytes = b""
    """The session that sent the command."""

    def __init__(self, request: int, why: str = "") -> None:
        super().__init__(f"request {request} was not answered in time{': ' + why if why else ''}")
        self.request: int = request
        """The command's number in its session."""


class NotApplied(ClientError):
    """An earlier process's request was not applied and never will be. It is safe to send again."""

    applied = False
    may_retry = True


class Unreadable(ClientError):
    """This client's classes differ from the cluster's, so it cannot decode a reply or an event. The
    command was applied."""

    applied = True
    position: Position | None = None
    """The unreadable event's position. To skip that event, subscribe after this position."""


class DiskFull(ClientError):
    """The replica's disk is full, so the command was refused."""

    applied = False
    may_retry = True


class MemoryFull(ClientError):
    """The leader's memory is full, so the command was refused. Queries, and commands that are marked
    `frees=True`, still work."""

    applied = False
    may_retry = True


class TimedOut(ClientError, TimeoutError):
    """A query was not answered in time. It is safe to send again."""

    applied = False
    may_retry = True


class QueryOverloaded(TimedOut):
    """The cluster was too busy to answer the query before the deadline."""


def overloaded(*, is_query: bool) -> Overloaded | QueryOverloaded:
    """The error for a request that was given up because of overload."""
    remedy = "try again later, or allow more time with `deadline_s`"
    if is_query:
        return QueryOverloaded(
            f"the cluster is overloaded, so the query was not answered: {remedy}"
        )
    return Overloaded(f"the cluster is overloaded, so the command was not run: {remedy}")


class SessionExpired(ClientError):
    """The session has expired, so the outcome of the command cannot be known. The client opens a
    new session, unless it was resuming the expired one."""


class ActorFailed(RequestFailed):
    """A handler raised an exception, or stored a value of the wrong type. The command was rolled
    back, and its actors stay in service."""


class Quarantined(RequestFailed):
    """The actor is out of service, because the replicas disagreed about it."""


class OutOfOrder(RequestFailed):
    """An earlier request of the session was never applied."""

    applied = None


class UnknownMessage(RequestRefused):
    """No actor accepts this message from a client."""


class BadRequest(RequestRefused):
    """The request's key or body cannot be decoded, or is too large."""


class KeyOutOfRange(BadRequest, OverflowError):
    """An integer key beyond 64 bits. Earlier releases raised a plain OverflowError."""


class NestedTooDeeply(BadRequest, RecursionError):
    """A message with too many levels. Earlier releases raised a plain RecursionError."""


class UnencodableText(UnicodeEncodeError, BadRequest):
    """A lone surrogate in a key or an argument. Earlier releases raised a plain UnicodeEncodeError,
    whose arguments it takes."""

    index = 0
    ordinal = 0

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self.args  # Only its constructor sets the fields of a UnicodeError.


class WindowExceeded(RequestRefused):
    """The session has too many requests in flight."""

    may_retry = True


class TooManySessions(RequestRefused):
    """The cluster has reached its limit of sessions."""

    may_retry = True


class TooManyActors(RequestRefused):
    """The cluster has reached its limit of actors."""


class NoSuchActor(RequestRefused):
    """The query addressed an actor that does not exist."""


class AnswerForgotten(RequestFailed):
    """The command was applied, but the cluster no longer stores its reply."""

    applied = True


class ReplyTooLarge(RequestFailed):
    """The reply is larger than the limit. If the request was a command, it was still applied."""

    applied = True

    def __init__(self, reason: str, index: int = 0, ordinal: int = 0) -> None:
        super().__init__(reason, index, ordinal)
        if ordinal == END_OF_INDEX:
            self.applied = False  # The request was a query.

    def __str__(self) -> str:
        # A replica's reason gives the size, and may add the limit and a remedy.
        problem, _, remedy = self.reason.partition(": ")
        if "are allowed" not in problem:
            problem += ", which is more than the cluster can send"
        if not self.applied:
            return f"{problem}: {remedy or 'ask for it in pages'}"
        reason = f"{problem}: {remedy}" if remedy else problem
        return f"{reason}; the command was applied nevertheless"


class Skipped(RequestRefused):
    """An operator skipped this command, so it was not applied."""


class EventsLost(ClientError):
    """The requested events have expired, or the subscription's starting position was lost in a
    restore. To accept the gap, subscribe with `after=error.floor`."""

    def __init__(self, floor: tuple[int, int, int], reason: str = "") -> None:
        super().__init__(reason or f"events up to {floor} are no longer kept")
        self.floor: Position = floor
        """The position after which events are still available."""


FAILURES: dict[int, type[RequestFailed]] = {
    Status.FAILED: ActorFailed,
    Status.QUARANTINED: Quarantined,
    Status.OUT_OF_ORDER: OutOfOrder,
    Status.UNKNOWN_MESSAGE: UnknownMessage,
    Status.BAD_REQUEST: BadRequest,
    Status.WINDOW_EXCEEDED: WindowExceeded,
    Status.TOO_MANY_SESSIONS: TooManySessions,
    Status.NO_SUCH_ACTOR: NoSuchActor,
    Status.ANSWER_FORGOTTEN: AnswerForgotten,
    Status.REPLY_TOO_LARGE: ReplyTooLarge,
    Status.SKIPPED: Skipped,
    Status.TOO_MANY_ACTORS: TooManyActors,
    Status.FORBIDDEN: Forbidden,
}


NEVER_APPLIED = (
    Rejected,
    ActorFailed,
    Quarantined,
    RequestRefused,
    NotApplied,
    DiskFull,
    MemoryFull,
    Overloaded,
    TimedOut,
)
"""The errors after which a command has changed nothing. After any other error, it may have."""


ROLE_DENIAL = re.compile(r"the token \S+ has the role \w+, which may only ")
"""How a replica refuses a request for its token (runtime/gateway/tokens.py)."""
ROLE_REMEDY = (
    "Use a token with the role that the request needs: gateway for `caller=`, client for other "
    "commands, worker for effects and streams, or else operator"
)


def failure(status: int, body: bytes, index: int, ordinal: int) -> Exception:
    """The exception for a status other than OK."""
    reason = body.decode(errors="replace")
    if status == Status.REJECTED:
        return decode_rejection(body)
    if status == Status.SESSION_EXPIRED:
        return SessionExpired(reason)
    if status == Status.TOO_MANY_SESSIONS:
        reason += f": {SESSIONS_REMEDY}"
    if status == Status.FORBIDDEN and ROLE_DENIAL.match(reason):
        reason += f". {ROLE_REMEDY}"
    error = FAILURES.get(status, RequestFailed)(reason, index, ordinal)
    if status == Status.FORBIDDEN and is_undecided_guard(reason):
        error.may_retry = True
    if status not in FAILURES:
        # This status is from a later version of leftfold, so the outcome is unknown.
        error.applied = None
    return error


def failure_of(reply: Reply | Answer, hint: str = "") -> Exception:
    """The exception for a frame whose status is not OK."""
    return failure(reply.status, reply.body + hint.encode(), reply.index, _ordinal_of(reply))


def unknown_message(reply: Reply | Answer, message: type) -> Exception:
    """The exception for a message that no actor takes. The replica may know it only by its id."""
    if not reply.body.startswith(b"no actor takes"):
        return failure_of(reply)
    name, is_sent_as_query = message.__qualname__, isinstance(reply, Answer)
    kind, other_kind = ("query", "command") if is_sent_as_query else ("command", "query")
    other_call = "ask" if is_sent_as_query else "query"
    lacking = (
        f"the cluster's active build has no {kind} {name} that clients may send: "
        "`leftfold upgrade` shows which build that is"
    )
    is_query: bool | None = getattr(message, "__is_query__", None)  # Only plain methods have it.
    if is_query is None:
        cause = f"{lacking}; if it is a {other_kind}, send it with `{other_call}`"
    elif is_query != is_sent_as_query:
        cause = f"{name} is a {other_kind}: send it with `{other_call}`"
    else:
        cause = f"{lacking}; only actors may call internal methods and timers"
    return failure(reply.status, cause.encode(), reply.index, _ordinal_of(reply))


def _ordinal_of(reply: Reply | Answer) -> int:
    """Return the reply's ordinal. A query has none, and counts as following all commands of its
    entry."""
    return reply.ordinal if isinstance(reply, Reply) else END_OF_INDEX


def _public_errors() -> list[type]:
    values = (globals().get(name) for name in names_of("leftfold"))
    classes = [value for value in values if isinstance(value, type)]
    return [cls for cls in classes if cls.__module__ == __name__ and issubclass(cls, ClientError)]


name_publicly(*_public_errors())
