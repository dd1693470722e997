"""The system requests of web servers: idempotency keys, presence, live queries and the active build.

system_requests.py says how such requests travel, and machine/requests/web_requests.py answers them.

A *will* is a command that runs once its *owner*, a user or a page, has been disconnected for a
grace period (machine_state/wills.py). A *live query* is one that a web server runs again whenever
an actor that it has read changes. A *stamp* tells the replica by which build's rules the web server
has admitted a request (machine/withdrawn_methods.py).
"""

from typing import Annotated
from zlib import crc32

from msgspec import Meta

from ..message import Command
from ..post import EncodedCommand, Uint16
from .system_requests import Count, Done, Uint32, added, system_message

OWNER_BYTES = 8
Owner = Annotated[bytes, Meta(min_length=OWNER_BYTES, max_length=OWNER_BYTES)]
"""A digest of a caller's name, or of the session of an anonymous page."""
DIGEST_BYTES = 16
Digest = Annotated[bytes, Meta(min_length=DIGEST_BYTES, max_length=DIGEST_BYTES)]
DAY_NS = 86_400 * 10**9
Grace = Annotated[int, Meta(ge=0, le=DAY_NS)]


@system_message()
class Outcome:
    """How the application answered a command or a query."""

    status: int
    message_id: int
    version: int
    body: bytes


# Idempotency keys

KEY_REUSED, NO_KEYS_LEFT = 422, 429
"""Statuses of an `Outcome` whose command was not run."""


@system_message(32, since=6, role="gateway")
class RunOnce(Command[Outcome]):
    """Run the command, or return the stored reply if the key has been used."""

    key: Digest
    fingerprint: Digest
    """A digest of the request. The key is refused with any other request."""
    keys_max: Count
    """How many idempotency keys the session's caller may have."""
    command: EncodedCommand
    with_details: bool = added(since=7, default=False)
    """Whether the web server can read the details of a rejection (rejection.py)."""
    guest: Annotated[bytes, Meta(max_length=DIGEST_BYTES)] = added(since=7, default=b"")
    """A digest that names a guest, whose quota is charged in place of the caller's."""
    stamp: int = added(since=13, default=0, repr=False)
    """The stamp of the rules by which the web server has admitted the command."""


@system_message()
class UsedKeys:
    used: list[bool]


@system_message(39, since=6, role="gateway")
class FindKeys(Command[UsedKeys]):
    """A query: for each key, whether a command has run with it."""

    keys: bytes
    """The keys, concatenated."""


# Presence


@system_message(33, since=6, role="gateway")
class SetWill(Command[Done]):
    """Set a will: run the command for the session's caller once the owner has been absent for the
    grace period. It replaces the owner's will with the same message and key. With `cancel`, that
    will is only removed."""

    owner: Owner
    grace_ns: Grace
    command: EncodedCommand
    cancel: bool = False
    former_owner: bytes = added(since=7, default=b"")
    """A former owner, who loses its will of the same message and key."""
    is_presence: bool = added(since=8, default=False)
    """Whether the will is for leaving a presence. If its command is marked `leaves=True` and the
    guard admits the caller now, the guard is not asked again when the will runs."""
    stamp: int = added(since=13, default=0, repr=False)
    """The stamp of the rules by which the web server has admitted the command."""


@system_message(34, since=6, role="gateway")
class KeepPresent(Command[Done]):
    """Restart the grace period of these owners, who are connected."""

    owners: bytes
    """The owners' ids, concatenated."""
    grace_ns: Grace


# Live queries


def actor_hash(actor_type: int, key: bytes) -> int:
    """Return the hash that identifies an actor in `Tracked`, `Changes` and `Creations`. A collision
    only runs a query again."""
    return crc32(key, actor_type)


IndexRange = tuple[int, bytes, bytes]
"""A range of an index that a query has read: the replica's number for the index, the first entry,
and the entry before which the range ends."""


@system_message()
class Tracked:
    """The answer to a `TrackQuery`, and what that answer depends on. Older replicas leave out the
    fields that have defaults, and answer only for the first caller."""

    outcome: Outcome
    """The answer for the first caller who is admitted; if there is none, the first refusal."""
    actors: list[int]
    """The hashes of the actors that the query has looked for, whether or not they exist."""
    actor_types: list[int]
    """The types of these actors, and of the ranges."""
    whole_types: list[int]
    """The types of which the query may have read any actor."""
    reads_time: bool
    ranges: tuple[IndexRange, ...] = ()
    refusals: tuple[tuple[str, Outcome], ...] = ()
    """The callers whom the guard has refused, each with their answer."""
    is_shared: bool = False
    """Whether `outcome` is the answer for every caller who is admitted."""


@system_message(35, since=6, role="gateway")
class TrackQuery(Command[Tracked]):
    """A query: run one of the application's queries, and report what its answer depends on.

    With the id SYSTEM, the body is a `FindActor`, and the outcome says only whether the caller may
    send its message, or with message 0 receive the actor's events.
    """

    message_id: Uint16
    version: Uint16
    key: bytes
    body: bytes
    caller: str
    with_details: bool = added(since=7, default=False)
    """Whether the web server can read the details of a rejection, as in `RunOnce`."""
    with_ranges: bool = False
    """Whether the web server follows ranges. If not, a lookup reads its whole type."""
    other_callers: tuple[str, ...] = ()
    stamp: int = 0
    """The stamp of the rules that have admitted the query, as in `RunOnce`."""


@system_message()
class SharedUsage:
    """How much of each limit that all clients share is in use, in percent."""

    actors: int = 0
    timers: int = 0
    jobs: int = 0
    wills: int = 0
    memory: int = 0
    sessions: int = 0
    """The share that is used by sessions which cannot be evicted."""


@system_message()
class Changes:
    """The answer to `ReadChanges`."""

    actors: list[int] | None
    """The hashes of the changed actors. None means that they are too many or no longer known, so
    any actor of `actor_types` may have changed."""
    actor_types: list[int]
    build: int
    """A checksum of the active build's record."""
    has_wills: bool
    created_index: int
    """The last log index at which a command created an actor for a caller, or any was deleted."""
    entries: tuple[tuple[int, list[bytes] | None], ...] = ()
    """The number of each changed index that a query has read, with the entries that were added or
    removed, or None if they are too many."""
    usage: SharedUsage | None = None
    """The usage of the shared limits, if it was asked for. Replicas before 0.8.0 leave it out."""


@system_message()
class WebLoad:
    """What one web server is serving."""

    server: Digest
    pages: Uint32
    live_queries: Uint32


@system_message(36, since=6)
class ReadChanges(Command[Changes]):
    """A query: which actors the entries after this index have changed."""

    after: Count | None
    """The index after which changes are wanted. None means that the actors are of no interest, so
    the replica need not record them."""
    load: WebLoad | None = None
    """What the web server is serving, for the replica's metrics."""
    with_usage: bool = False


# The active build


@system_message()
class BuildPart:
    build: int
    """The checksum of the build, as in `Changes`."""
    part: bytes
    size: int


@system_message(37, since=6, role="gateway")
class ReadBuild(Command[BuildPart]):
    """A query: a part of the active build's record (build_record.py)."""

    offset: Count


# Quotas


@system_message()
class Existence:
    exists: bool
    is_forbidden: bool = False


@system_message(38, since=6)
class FindActor(Command[Existence]):
    """A query: whether a command for this actor would find it, or create it."""

    actor_type: Uint16
    key: bytes
    message_id: Uint16 = 0
    """The id of the command whose `allow=` is checked for `caller`. A live query may name an event
    too."""
    caller: str = ""


@system_message()
class Creations:
    counts: list[tuple[str, int, int]]
    """The counts of created actors. Each has a caller, a command's message id, and how many actors
    that command's handlers have created."""
    more_after: tuple[int, int] | None
    """The position at which to continue, if the answer is incomplete."""
    deleted: tuple[int, ...] | None = ()
    """The hashes of the actors that handlers may have deleted; None if they are too many."""
    targets: tuple[tuple[str, int, int], ...] = ()
    """The counts of the new actors that the commands were addressed to, in the form of `counts`.
    Replicas before 0.9.0 report none."""
    more_targets_after: tuple[int, int] | None = None


@system_message(45, since=6, role="gateway")
class ReadCreations(Command[Creations]):
    """A query: the actors that were created or deleted after this (index, ordinal)."""

    after: tuple[Count, Uint32]
    targets_after: tuple[Count, Uint32] | None = None
    """The position after which `targets` are wanted, or None if they are of no interest."""
