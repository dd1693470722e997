"""The *system requests*: the requests of workers, exporters and importers, which the machine
answers itself, without any of the app's actors.

They travel as regular commands and queries, so both clients can send them. Their message id is 0,
which no application uses, and the version field holds the request's number, starting at 1. Their
key is empty. machine/requests/system.py executes them.

A request or a field that is new in a cluster version is marked with `since`. Under older versions the
machine answers as the releases of that version do: it does not know the request, and ignores the field.

A worker takes a *lease* on an effect for each attempt. An exporter keeps a *hold*, which makes the
cluster retain the events that it has yet to write. An importer reads a *source*, which is a stream
or a file whose position the cluster tracks. The docstring of a query begins with "A query"; all
other requests are commands.

An *effect* is work outside the cluster that an actor has asked a worker to do. A timer or a result
is *parked* if its method has failed, and *dropped* if its method has rejected it. An operator can
retry either. A *post* is a command for another cluster, and a *dead letter* is an imported message
that could not be applied.

The requests are grouped by topic: effects, parked timers, quarantined actors, export, import,
status and clients. A reply's class precedes the first request that uses it. In a request for a page
of rows, `skip` is the number of rows before the page, and the reply's `total` counts all rows.
"""

from collections.abc import Callable
from typing import Annotated, Any, Literal, TypeVar, dataclass_transform

import attrs
from msgspec import Meta

from ..effect import PauseScope
from ..limits import HOLD_BYTES_MAX
from ..machine_state.pending_effects import NEVER_NS, Outcome, PendingEffect
from ..machine_state.streams import Hold, Origin, SinkEnd, Source, Tracking
from ..message import Command, make_message
from ..post import EncodedCommand, Post

C = TypeVar("C", bound=type)

SYSTEM = 0
"""The message id of these requests and of their replies."""
NO_KEY = b""
REQUESTS: dict[int, type] = {}
"""The class of each system request, by number."""
FIRST_VERSIONS: dict[int, int] = {}
"""The cluster version that introduced each request, by number. The original requests are not
listed."""
Role = Literal["read", "gateway", "worker", "operator"]
ROLES: dict[int, Role] = {}
"""The role that a token needs for each request, by number (runtime/gateway/tokens.py). If a request
is not listed, a query needs `read` and a command `operator`."""

Uint32 = Annotated[int, Meta(ge=0, lt=1 << 32)]
Count = Annotated[int, Meta(ge=0, le=NEVER_NS)]
Position = tuple[Count, Uint32, Uint32]
"""The position of an event: the index of its log entry, the ordinal of its command in that
entry, and its number among that command's events."""
StreamPosition = Annotated[str, Meta(pattern=r"^[0-9-]{0,48}\Z")]


def added(*, since: int, default: Any, repr: bool = True) -> Any:
    """Declare a field of a command that cluster versions before `since` ignore."""
    return attrs.field(default=default, repr=repr, metadata={"since": since})


@dataclass_transform(frozen_default=True, field_specifiers=(attrs.field, added))
def system_message(
    number: int = 0, *, since: int = 0, role: Role | None = None
) -> Callable[[C], C]:
    """Make the class a request with this number, or a reply if it has no number. Logs store the
    number, so it must never change or be reused."""

    def decorate(cls: C) -> C:
        # Checking the types of the fields would slow every start, so a test does it instead.
        # The number serves as both the class's version and its oldest readable version.
        defined: Any = make_message(cls, SYSTEM, (), number, number, checks_types=False)
        if number:
            assert REQUESTS.setdefault(number, defined) is defined
        if since:
            FIRST_VERSIONS[number] = since
        if role is not None:
            ROLES[number] = role
        return defined

    return decorate


@system_message()
class Done:
    """The reply to a request that may have come too late, which is not an error."""

    changed: bool


# Effects

OFFERED_MAX = 100
"""The most groups and receivers in one answer to a worker. The effects of a class are divided into
*groups*, such as one for each host that they call, and a worker limits how many of each it runs."""


@attrs.frozen
class ReadyGroup:
    """The ready effects of one class and group (machine_state/effect_groups.py). The fields keep
    their names, since released workers read them."""

    message_id: int
    host: str
    """The name of the group, which need not be a host (machine_state/effect_groups.py)."""
    keys: list[str]
    receiver: str = ""
    """The name of the effects' receiver, if the group is a host. Older releases do not tell
    receivers apart."""


@system_message()
class Keys:
    """Some effects, each named by its key."""

    keys: list[str]
    groups: tuple[ReadyGroup, ...] = ()
    """The keys by group, which replace `keys` if the request has `full_hosts`."""
    suspects: tuple[ReadyGroup, ...] = ()
    """The effects that may have killed their workers, if the request has `with_suspects`. There is
    one in each group, the least tried first. They are not in `groups`."""
    has_advanced: bool = False
    """Whether the groups in the request's `passed` have made way for other effects, so that the
    worker should ask again."""


@system_message(1, role="worker")
class ReadyEffects(Command[Keys]):
    """A query: effects of these classes that wait for a worker."""

    message_ids: list[int]
    most: Count
    full_hosts: list[str] | None = None
    """The groups and receivers for which the worker has no capacity left. Their effects are left
    out."""
    with_suspects: bool = added(since=8, default=False)
    wait_ms: Count = 0
    """How long the replica may hold the query while no effect is ready
    (runtime/logic/long_polls.py). Older releases answer at once."""
    passed: Annotated[tuple[tuple[int, str], ...], Meta(max_length=OFFERED_MAX)] = ()
    """The groups and receivers that the worker was just offered and could not take, each as its
    class and its name. They make way for the others (machine_state/effect_turns.py). Older releases
    ignore this."""
    copy_id: str = ""
    """If the worker is meant for a restored copy of the cluster, the id of that copy. It is empty
    for production (machine_state/restores.py)."""


@system_message()
class Lease:
    effect: PendingEffect | None
    """The effect that the worker may now run, or None if it has not got the lease."""


@system_message(2, role="worker")
class LeaseEffect(Command[Lease]):
    """Begin an attempt, unless another worker was faster, or a rate or a pause forbids it."""

    key: str
    is_alone: bool = added(since=8, default=False)
    """Whether the worker runs nothing else."""
    renews: bool = added(since=14, default=False)
    """Whether the worker will send RenewLeases."""


@system_message(3, role="worker")
class FinishEffect(Command[Done]):
    """Give an effect its result. The first result wins, whoever holds the lease."""

    key: str
    outcome: Outcome


@system_message(4, role="worker")
class FailEffect(Command[Done]):
    """End an attempt without a result."""

    key: str
    attempt: int
    error: str
    pause_ns: Count = added(since=6, default=0)
    """The effect's own backoff, in place of the one that its class declares."""
    permanent: bool = added(since=6, default=False)
    """Allow no further attempts."""
    others: PauseScope | None = added(since=14, default=None)
    """Which other effects have to wait too."""
    others_pause_ns: Count = added(since=14, default=0)


RENEWALS_MAX = 500


@system_message(157, since=14, role="worker")
class RenewLeases(Command[Done]):
    """Renew the leases of attempts that are still running. Each is an effect's key with the
    attempt's number."""

    attempts: Annotated[list[tuple[str, int]], Meta(max_length=RENEWALS_MAX)]


@system_message(158, since=15, role="worker")
class AwaitResults(Command[Done]):
    """Announce that the results of these effects are on their way, but may have to wait for overdue
    timers."""

    keys: Annotated[list[str], Meta(max_length=RENEWALS_MAX)]


@system_message(5)
class RetryEffect(Command[Done]):
    """End an effect's backoff or lease now, and the pauses that cover it."""

    key: str


@system_message(6)
class GiveUpEffect(Command[Done]):
    """Allow no further attempts."""

    key: str


@system_message(66, since=6, role="worker")
class FindCancelled(Command[Keys]):
    """A query: which of these effects were cancelled, or wait for no result any more."""

    keys: list[str]


@attrs.frozen
class EffectRow:
    """An effect as an operator sees it."""

    key: str
    effect: str
    actor: str
    phase: str
    started_ns: int
    attempts: int
    last_error: str
    obstacle: str = ""
    """Why an effect that was given up cannot be retried now; empty if it can."""
    held_by: str = ""
    """What keeps a ready effect from starting: `rate`, or the `PauseScope` of a pause."""
    held_until_ns: int = 0
    """When the rate or the pause allows further attempts."""


@system_message()
class EffectRows:
    rows: list[EffectRow]
    total: int


@system_message(7)
class ListEffects(Command[EffectRows]):
    """A query: a page of the effects, oldest first."""

    skip: Count = 0
    count: Count = added(since=8, default=0)
    """How many rows are wanted, if the client can read large answers."""


# Parked timers, results and returned posts


@attrs.frozen
class ParkedRow:
    """A parked timer or effect, as an operator sees it."""

    id: int
    kind: str
    message: str
    actor: str
    due_ns: int
    failure: str


@system_message()
class ParkedRows:
    rows: list[ParkedRow]
    total: int


@system_message(60, since=6)
class ListParked(Command[ParkedRows]):
    """A query: one page of the parked timers and effects, oldest first."""

    skip: Count = 0
    count: Count = added(since=8, default=0)
    """How many rows are wanted, if the client can read large answers."""


@system_message()
class Affected:
    """The reply that says how many items a request has changed."""

    count: int


@system_message(61, since=6)
class RetryParked(Command[Affected]):
    """Make one parked timer or result due again, or all of them if `id` is None."""

    id: int | None


@system_message(62, since=6)
class DiscardParked(Command[Affected]):
    """Remove one parked timer or result, or all of them if `id` is None."""

    id: int | None


@system_message(63, since=7)
class ListDropped(Command[ParkedRows]):
    """A query: a page of the results and returned posts that were rejected, oldest first."""

    skip: Count = 0


DROPPED_PER_REQUEST = 1_000
"""The most dropped items that one request handles. Before cluster version 16, no more were kept."""


@system_message(64, since=7)
class RetryDropped(Command[Affected]):
    """Deliver one dropped result again. If `id` is None, deliver all that can be delivered among
    the next DROPPED_PER_REQUEST."""

    id: int | None
    skip: Count = added(since=16, default=0, repr=False)
    """How many of the oldest to pass over, since they cannot be delivered."""


@system_message(65, since=7)
class DiscardDropped(Command[Affected]):
    """Forget one dropped result, or the oldest DROPPED_PER_REQUEST if `id` is None."""

    id: int | None


@system_message(110, since=8)
class ListDroppedTimers(Command[ParkedRows]):
    """A query: a page of the timers that were rejected, oldest first."""

    skip: Count = 0


@system_message(111, since=8)
class RetryDroppedTimers(Command[Affected]):
    """Deliver dropped timers again, as `RetryDropped` does for results."""

    id: int | None
    skip: Count = added(since=16, default=0, repr=False)


@system_message(112, since=8)
class DiscardDroppedTimers(Command[Affected]):
    """Forget dropped timers, as `DiscardDropped` does for results."""

    id: int | None


def retry_all_dropped(
    ask: Callable[[Command[Affected]], Affected],
    request: type[RetryDropped | RetryDroppedTimers],
    total: int,
) -> int:
    """Retry `total` dropped items, in as many requests as it takes. Return how many could be
    delivered."""
    retried = 0
    for examined in range(0, total, DROPPED_PER_REQUEST):
        # Delivered items have left the list, so skip only those that could not be delivered.
        undeliverable = examined - retried
        retried += ask(request(None, skip=undeliverable)).count
    return retried


# Quarantined actors


@attrs.frozen
class QuarantinedRow:
    """A quarantined actor, as an operator sees it."""

    actor_type: int
    key: bytes
    actor: str
    key_text: str
    index: int
    code: str
    reason: str


@system_message()
class QuarantinedRows:
    rows: list[QuarantinedRow]
    total: int


@system_message(70, since=7)
class ReleaseActor(Command[Done]):
    """End the quarantine that began at this index."""

    actor_type: int
    key: bytes
    index: int
    deletes: bool


@system_message(71, since=7)
class ListQuarantined(Command[QuarantinedRows]):
    """A query: one page of the quarantined actors, oldest first."""

    skip: Count = 0


# Export


@system_message()
class Events:
    run: bytes
    """The events, as EVENT slots back to back (protocol/slot_layout.py)."""
    floor: Position
    """The position of the newest event that is no longer kept."""


@system_message(8, role="worker")
class ReadEvents(Command[Events]):
    """A query: the next events after a position."""

    after: Position
    private: bool = False
    """Include private events. Exporters of older releases do not ask: they cannot decode them."""
    wait_ms: Count = 0
    """How long the replica may hold the query while it has nothing to return, as in
    ReadyEffects."""
    read_ahead: bool = False
    """Ask for a larger answer. Older replicas ignore this."""


@system_message()
class FormerClass:
    id: int
    until_index: int
    """The entry that replaced the last build with this class."""
    name: str
    version: int = 0
    """The version of an event class."""
    key_type: str = ""
    """The name of the type as which an actor class's keys are stored."""


@system_message()
class FormerClasses:
    """The former classes of events and of actors. Each list has the oldest class first."""

    events: list[FormerClass]
    actors: list[FormerClass]


@system_message(113, since=9)
class ReadFormerClasses(Command[FormerClasses]):
    """A query: the classes of earlier builds whose events can be exported without their code."""

    with_active: bool = False
    """Whether to add the active build's classes, for its events so far. Older replicas ignore
    this."""


@system_message()
class HoldPosition:
    position: Position | None
    """The hold's position. It is None if events after the requested position are already gone, and
    the request has therefore changed nothing."""


@system_message(9, role="worker")
class KeepHold(Command[HoldPosition]):
    """Create a retention hold, or move it."""

    name: str
    position: Position
    accept_gap: bool
    """Whether to hold the remaining events if some after the position are gone."""
    sink_end: SinkEnd | None
    bytes_max: Annotated[int, Meta(ge=1, le=HOLD_BYTES_MAX)]
    age_max_ns: Count
    limits_bytes: bool = added(since=16, default=True, repr=False)
    """Whether `bytes_max` is a limit. If not, it is only for older cluster versions, whose holds
    need one."""


@system_message(10)
class ReleaseHold(Command[Done]):
    """Remove a hold, so that the cluster no longer retains events for it."""

    name: str
    # The audit log shows the repr of a request. This field is left out of it, since it is no part
    # of the operator's decision.
    checked: Position | None = added(since=10, default=None, repr=False)
    """The position up to which the sender has found no unsent post. The request is refused if the
    hold has a post after it."""


# Import


@system_message(11, role="worker")
class ImportMessage(Command[Done]):
    """Import one message of a stream, provided that `previous` is the position of the last imported
    one. The request holds a command, or a post with the name of the cluster that sent it, or in
    `unreadable` the reason why the message is neither. With none of these, the message is only
    consumed."""

    source: str
    previous: StreamPosition
    position: StreamPosition
    checksum: Uint32
    command: EncodedCommand | None = None
    post: Post | None = None
    sender: str = ""
    unreadable: str = ""
    tracked: bool = added(since=6, default=False)
    """Whether the importer stores dead letters in a file. If so, the message is taken only if the
    state has room for one more dead letter that is not stored yet."""
    ordinal: Count = added(since=6, default=0)
    """How many messages the stream has had up to this one; 0 if its positions imply that."""


@system_message(12)
class ForgetSource(Command[Done]):
    """Forget how far a source was imported."""

    name: str


@system_message()
class SourceState:
    source: Source
    schema_checksum: int
    """The checksum of the active build's schema."""
    can_track: bool = False
    """Whether the cluster version is one that tracks dead letters."""
    tracking: Tracking | None = None
    knows_origins: bool = False
    """Whether the cluster version is one that remembers what its sources held."""


@system_message(13)
class ReadSource(Command[SourceState]):
    """A query: how far a stream was imported."""

    name: str


@system_message()
class FoundSources:
    candidates: dict[str, Source]
    """The sources that match, without their dead letters."""
    at_location: str
    """The name of the last one that was read at this location; empty if there is none."""
    sources_begun: int
    """How many sources have been begun. The sender repeats this in `BeginSource`, which thereby
    notices whether another source was begun in between."""


@system_message(180, since=16)
class FindSources(Command[FoundSources]):
    """A query: the sources with this location or first message, and any sources without an
    origin."""

    location: str
    first_checksum: Uint32
    stream: str = ""
    """A stream's name. Its sources are found too, since their first messages may have expired."""


@system_message()
class Begun:
    name: str
    """Empty if another source was begun in the meantime, so that the sender must look again."""


@system_message(181, since=16, role="worker")
class BeginSource(Command[Begun]):
    """Add a source. If its name is taken, it gets a number."""

    name: str
    origin: Origin
    sources_begun: Count


@system_message(182, since=16, role="worker")
class ResumeSource(Command[Done]):
    """Continue an existing source. The sender has checked that its input has the same content as
    that source, up to this position."""

    name: str
    position: StreamPosition
    origin: Origin


@system_message(15, role="worker")
class NameCluster(Command[Done]):
    """Set the name by which others post to this cluster. Changing it requires `rename`."""

    name: str
    rename: bool = False


@system_message(42, since=6, role="worker")
class StoredDeadLetters(Command[Done]):
    """Report that the source's dead letters up to this number are stored in a file. `series`
    identifies the numbering (`Tracking` in machine_state/streams.py)."""

    source: str
    series: int
    up_to: Count


@system_message(43, since=6, role="worker")
class RetryDeadLetter(Command[Done]):
    """Run a dead letter, if it is the next that waits. The last fields are the same as in
    ImportMessage."""

    source: str
    series: int
    number: Count
    command: EncodedCommand | None = None
    post: Post | None = None
    sender: str = ""
    unreadable: str = ""
    position: StreamPosition = added(since=9, default="")
    checksum: Uint32 = added(since=9, default=0)


@system_message(44, since=6)
class DiscardDeadLetters(Command[Done]):
    """The source's stored dead letters up to this number no longer wait for a retry."""

    source: str
    series: int
    up_to: Count


# Status


@system_message()
class Overview:
    effects: int
    holds: dict[str, Hold]
    held_bytes: dict[str, int]
    sources: dict[str, Source]
    """The sources from `Streams.sources_to_show`, without their origins and earlier dead
    letters."""
    floor: Position
    dead_letters: dict[str, int] = attrs.field(factory=dict[str, int])
    """How many dead letters wait for a retry, by source."""


@system_message(14)
class ReadOverview(Command[Overview]):
    """A query: the holds and the sources, and the number of effects."""


# Clients


@system_message(16)
class CheckKey(Command[Done]):
    """A query: it is rejected if the actor that takes this message has keys of another type."""

    message_id: int
    key_type: str


@system_message()
class Ids:
    """The ids of actor types and messages, by name (assigned_ids.py)."""

    assigned: dict[str, int]
    expected: dict[str, int]
    """The ids that the next build would give to the names that the log does not know."""


@system_message(20, since=6)
class ReadIds(Command[Ids]):
    """A query: the ids of these names."""

    names: Annotated[list[Annotated[str, Meta(max_length=200)]], Meta(max_length=1_000)]


@system_message(40, since=6, role="read")
class Denied(Command[Done]):
    """The request that a gateway puts in place of a command which its client's token does not
    permit. It uses up the request number, and is answered with FORBIDDEN."""

    reason: str


@system_message(41, since=6, role="read")
class Fence(Command[Done]):
    """Use up a request number without running anything, so that a delayed command with that number
    cannot run. The reply is `memo`. The session keeps that reply, so the next process that resumes
    the session can read it (runtime/client/session_resume.py)."""

    memo: bytes
