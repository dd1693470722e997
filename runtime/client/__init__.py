"""Clients of a replica or a cluster: they send commands, run queries and subscribe to events.

asyncio_client.py       `Client`, for asyncio
blocking_client.py      `BlockingClient`, without an event loop
errors.py               what a call can raise

outcomes.py             the outcomes that an exception kept a call from returning
cluster_client.py       what both clients have in common
service_client.py       the client of workers, exporters and importers
eager_client.py         the FIX acceptor's client, which saves turns of the event loop
folded_client.py        the asyncio client's interface in front of a `Folded`, for tests
session.py              opens, renews and resumes a session; no I/O
session_states.py       its states, and the table of their transitions
pipeline.py             its requests, their answers, and what to send again; no I/O
throttle.py             how much to send to an overloaded leader; no I/O
throttled_pipeline.py   holds back, recalls or fails requests accordingly; no I/O
request.py              one of these requests
refusals.py             why a replica refuses a request
unserved.py             why a client has no session or no connection
batch.py                the commands of one `ask_many`
key_checks.py           asks the replica whether a key has the right type
session_resume.py       how a process resumes an earlier process's session
session_renewal.py      how a client goes on after its session has expired
ownership.py            keeps a forked child out of its parent's session
restores.py             what becomes of calls and subscriptions when the cluster is restored
positions.py            positions that know their cluster
subscriptions.py        the events of a session's subscriptions
codec.py                messages to requests, replies to messages
default_marks.py        the arguments that a build may ignore if it lacks them
carried_fields.py       the fields of a reply that this client's classes lack, and sends back
record_notes.py         where a record keeps those
callers.py              calls for a caller other than the session's
log_ids.py              an App with the ids that a cluster has assigned
pickling.py             how a client is passed to another process
history.py              a record of all calls, for consistency checkers
tracing.py              OpenTelemetry spans that carry a position in the log
transport/              opening, using and waiting on sockets
reconnecting/           when to leave a replica, and where to go next

session.c, request.c, request_encoding.c and subscriptions.c do the work for every message.
"""

from ...actors.message import Command
from ..protocol.client_frames import BEFORE_ALL, OLDEST_RETAINED, Position
from .codec import Call, Event, EventFilter, Reply, call
from .errors import (
    ActorFailed,
    AnswerForgotten,
    BadRequest,
    ClientClosed,
    ClientError,
    Disconnected,
    DiskFull,
    EventsLost,
    Forbidden,
    MemoryFull,
    NoSuchActor,
    NotApplied,
    OutOfOrder,
    Overloaded,
    Quarantined,
    QueryOverloaded,
    Rejected,
    ReplyTooLarge,
    RequestFailed,
    RequestRefused,
    SessionExpired,
    Skipped,
    TimedOut,
    TooManyActors,
    TooManySessions,
    Unknown,
    UnknownMessage,
    Unreadable,
    WindowExceeded,
    WrongCluster,
)
from .positions import ClusterPosition
from .reconnecting.failover import reason_of
lazy from .asyncio_client import Client
lazy from .blocking_client import BlockingClient
lazy from .cluster_client import ClusterClient
lazy from .history import Recording
lazy from .outcomes import outcomes_of
lazy from .refusals import why
lazy from .subscriptions import Subscription

__all__ = [
    "BEFORE_ALL",
    "OLDEST_RETAINED",
    "ActorFailed",
    "AnswerForgotten",
    "BadRequest",
    "BlockingClient",
    "Call",
    "Client",
    "ClientClosed",
    "ClientError",
    "ClusterClient",
    "ClusterPosition",
    "Command",
    "Disconnected",
    "DiskFull",
    "Event",
    "EventFilter",
    "EventsLost",
    "Forbidden",
    "MemoryFull",
    "NoSuchActor",
    "NotApplied",
    "OutOfOrder",
    "Overloaded",
    "Position",
    "Quarantined",
    "QueryOverloaded",
    "Recording",
    "Rejected",
    "Reply",
    "ReplyTooLarge",
    "RequestFailed",
    "RequestRefused",
    "SessionExpired",
    "Skipped",
    "Subscription",
    "TimedOut",
    "TooManyActors",
    "TooManySessions",
    "Unknown",
    "UnknownMessage",
    "Unreadable",
    "WindowExceeded",
    "WrongCluster",
    "call",
    "outcomes_of",
    "reason_of",
    "why",
]
