"""What a client call can raise: one class for each way it can end without a reply.

Rejected                  the handler rejected it, with a reason; nothing changed
ClientError
├── RequestFailed         the request was answered with an error
│   ├── ActorFailed       the handler raised: nothing changed
│   ├── Quarantined       the actor is out of service, since the replicas disagreed about it
│   └── RequestRefused    the cluster could not take it, or a limit was exceeded:
│                         UnknownMessage, BadRequest, OutOfOrder, NoSuchActor, ReplyTooLarge …
├── SessionExpired        the session is gone, and with it the outcomes of unknown requests
├── Unknown               no answer in time: applied or not, `resolve` will tell
├── NotApplied            a request of an earlier process was not applied, and never will be
├── Unreadable            the class of a reply or an event differs from this client's
├── DiskFull              the disk is full: the command was not applied, and never will be
├── TimedOut              a query was not answered in time
├── EventsLost            a subscription asked for events that are no longer kept
└── Disconnected          there is no connection, and none could be made in time
    ├── ClientClosed      the client was closed while the request waited
    └── WrongCluster      the replica belongs to another cluster

All of them say what is known: `applied` tells whether the command changed anything, and `may_retry`
whether it may be sent again.

`Rejected` is the actors' own class, so that handler tests and clients catch the same exception.
"""

from ...actors.errors import Rejected
from ...actors.protocol.slot_layout import Status
from ..errors import LeftfoldError
from ..protocol.client_frames import END_OF_INDEX, Answer, Position, Reply


class ClientError(LeftfoldError):
    """The base class of a client's errors. `applied` and `may_retry` say what is safe to do next."""

    applied: bool | None = None
    """Whether the command changed anything; None if that is unknown."""
    may_retry: bool = False
    """Whether a retry makes sense: it changed nothing, and may succeed later."""


class Disconnected(ClientError):
    """There is no connection to the cluster. The command was not sent."""

    applied = False
    may_retry = True


class ClientClosed(Disconnected):
    """The client was closed, or belongs to the parent process. A pending command may have been
    applied."""

    applied = None
    may_retry = False


class WrongCluster(Disconnected):
    """The replica at this address belongs to another cluster."""

    applied = None
    may_retry = False


class Unknown(ClientError):
    """No reply arrived in time, so the command may or may not be applied. Call `resolve(unknown)`."""

    def __init__(self, request: int, why: str = "") -> None:
        super().__init__(f"request {request} was not answered in time{': ' + why if why else ''}")
        self.request = request


class NotApplied(ClientError):
    """An earlier process's request was not applied and never will be. It is safe to send again."""

    applied = False
    may_retry = True


class Unreadable(ClientError):
    """This client's classes differ from the cluster's, so it cannot decode a reply or an event. The
    command was applied.
    """

    applied = True
    position: Position | None = None
    """For an event: subscribe after this position to skip it."""


class DiskFull(ClientError):
    """The replica's disk is full. The command was not applied and never will be."""

    applied = False
    may_retry = True


class TimedOut(ClientError, TimeoutError):
    """A query was not answered in time; ask again."""

    applied = False
    may_retry = True


class SessionExpired(ClientError):
    """The session has expired, or the cluster never knew it."""


class RequestFailed(ClientError):
    """The cluster answered the request with an error, at the log position `index` and `ordinal`.

    For a query, that position is after all commands of the entry.
    """

    applied = False

    def __init__(self, reason: str, index: int = 0, ordinal: int = 0) -> None:
        super().__init__(reason)
        self.reason = reason
        self.index = index
        self.ordinal = ordinal

    @property
    def position(self) -> Position:
        """Subscribe after this position to get the later events."""
        return self.index, self.ordinal, END_OF_INDEX


class ActorFailed(RequestFailed):
    """A handler raised, or stored a value of the wrong type. The command was rolled back, and its
    actors stay in service. (Up to cluster version 5 they were quarantined.)"""


class Quarantined(RequestFailed):
    """The actor takes no commands: the replicas disagreed about it, or it failed in an older log."""


class RequestRefused(RequestFailed):
    """The request was refused before it reached an actor."""


class OutOfOrder(RequestRefused):
    """An earlier request of the session was never applied."""

    applied = None


class UnknownMessage(RequestRefused):
    """No actor accepts this message from a client."""


class BadRequest(RequestRefused):
    """The request's key or body cannot be decoded, or is too large."""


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


class AnswerForgotten(RequestRefused):
    """The session has already acknowledged this reply, so the cluster no longer stores it."""

    applied = True


class ReplyTooLarge(RequestRefused):
    """The reply is larger than the limit. A command was applied nevertheless."""

    applied = True

    def __init__(self, reason: str, index: int = 0, ordinal: int = 0) -> None:
        super().__init__(reason, index, ordinal)
        if ordinal == END_OF_INDEX:
            self.applied = False  # It was a query.

    def __str__(self) -> str:
        if self.applied:
            return f"{self.reason}, which is too many to send; the command was applied nevertheless"
        return f"{self.reason}, which is too many to send: ask for it in pages"


class Forbidden(RequestRefused):
    """The role of the client's token does not permit this request."""


class Skipped(RequestRefused):
    """An operator skipped this command, so it was not applied."""


class EventsLost(ClientError):
    """The events up to `floor` are no longer retained. Subscribe after `floor` to accept the gap."""

    def __init__(self, floor: tuple[int, int, int]) -> None:
        super().__init__(f"events up to {floor} are no longer kept")
        self.floor = floor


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
    UnknownMessage,
    BadRequest,
    WindowExceeded,
    TooManySessions,
    TooManyActors,
    NoSuchActor,
    Forbidden,
    Skipped,
    NotApplied,
    DiskFull,
    TimedOut,
)
"""After these errors the command has changed nothing. After any other it may have."""


def failure(status: int, body: bytes, index: int, ordinal: int) -> Exception:
    """The exception for a status other than OK."""
    reason = body.decode(errors="replace")
    if status == Status.REJECTED:
        return Rejected(reason)
    if status == Status.SESSION_EXPIRED:
        return SessionExpired(reason)
    error = FAILURES.get(status, RequestRefused)(reason, index, ordinal)
    if status not in FAILURES:
        error.applied = None  # Only a later version of leftfold knows.
    return error


def failure_of(reply: Reply | Answer, hint: str = "") -> Exception:
    """The exception for a frame whose status is not OK. A query follows all commands of its entry."""
    ordinal = reply.ordinal if isinstance(reply, Reply) else END_OF_INDEX
    return failure(reply.status, reply.body + hint.encode(), reply.index, ordinal)
