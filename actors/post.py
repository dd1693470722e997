"""Posts: commands for an actor of another cluster.

`context.post("payments", key, command)` emits an event with message id 0 and actor type 0, whose
body is a `Post`. An exporter writes it to a stream, and the other cluster's importer makes it a
command there (runtime/streams/). If that command fails, the same post travels back with the reason,
and the sender's `@on_returned` method gets it.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Annotated, Literal

import msgspec
from attrs import evolve, frozen

from .codec.field_types import FIELD_TYPES
from .fields.text_keys import Key
from .limits import CLUSTER_NAME_MAX
from .message import message_id, message_names
from .protocol.slot_layout import RawEvent

POST = 0
"""The message id and the actor type of an event that holds a post."""
CLUSTER_NAME = re.compile(rf"[A-Za-z0-9_-]{{1,{CLUSTER_NAME_MAX}}}")
CLUSTER_NAME_RULE = f"the name of a cluster has 1 to {CLUSTER_NAME_MAX} letters, digits, - and _"
KEY_TYPES: dict[str, type] = {
    row.name: row.cls for row in FIELD_TYPES if row.cls and row.can_be_actor_key
}

Uint16 = Annotated[int, msgspec.Meta(ge=0, le=65_535)]
Int63 = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
Stamp = tuple[Int63, Int63, Int63, Int63]
"""A post's stamp: the log time, index, ordinal and number of its event. Stamps increase even across
a restore of the sender, so the receiver can recognize duplicates."""


@frozen
class Returned:
    """Describes a bounced cross-shard message. `cluster` and `key` identify the target actor,
    which did not execute the message.

        class Payer(Actor[str]):
            last_error: str = ""

            @returned(Account.deposit)
            def failed(self, command: Any, returned: Returned) -> None:
                self.last_error = f"{returned.key} in {returned.cluster}: {returned.reason}"

    `reason` is the receiver's error.
    """

    cluster: str
    key: Key
    reason: str


@frozen
class EncodedCommand:
    """A command as bytes, with the key of the actor that it is for."""

    key_type: Literal["str", "int", "bytes", "UUID"]
    key: bytes
    message_id: Uint16
    version: Uint16
    body: bytes


@frozen
class Post:
    """A command on its way between two clusters."""

    to: str
    command: EncodedCommand
    sender_type: Uint16
    sender_key: bytes
    failure: str | None = None
    """Why the command failed, if the post is on its way back."""
    stamp: Stamp = (0, 0, 0, 0)
    posted: tuple[Int63, Int63] | msgspec.UnsetType = msgspec.UNSET
    """For a post on its way back: the position of the command that posted it, in the sender's log.
    `stamp` is then the other cluster's. Clusters before version 6 neither write nor read this
    field."""
    original: Stamp | msgspec.UnsetType = msgspec.UNSET
    """For a post on its way back: the stamp with which it was sent. Unlike `posted`, this tells
    apart the posts of one command, and those before and after a restore. It exists from cluster
    version 10 on."""


_decoder = msgspec.msgpack.Decoder(Post)


def decode_post(body: bytes | memoryview) -> Post:
    """Decode the post in the body of an event."""
    return _decoder.decode(body)


def by_name(command: EncodedCommand, cls: type) -> EncodedCommand:
    """Return the command in the form that another cluster can read.

    An id that this log has assigned means nothing there. So for a class that has only a name, the
    id becomes 0, and the name and a zero byte are put before the body.
    """
    if message_id(cls) is not None:
        return command
    return evolve(command, message_id=0, body=message_names(cls)[0].encode() + b"\0" + command.body)


def by_id(command: EncodedCommand, ids: Mapping[str, int]) -> EncodedCommand:
    """Undo `by_name`, with the ids of this log. A command with an unknown name is left
    unchanged."""
    if command.message_id:
        return command
    name, _, body = command.body.partition(b"\0")
    id = ids.get(name.decode(errors="replace")) if name else None
    return command if id is None else evolve(command, message_id=id, body=body)


def is_hold_of_posts(name: str) -> bool:
    """Return whether `hold_name` has made this name."""
    return name.startswith(hold_name(""))


def posts_in(events: Iterable[RawEvent], hold: str) -> Iterator[Post]:
    """Yield the posts among these events that the retention hold with this name keeps."""
    posts = (decode_post(event.body) for event in events if event.message_id == POST)
    return (post for post in posts if hold_name(post.to) == hold)


def hold_name(cluster: str) -> str:
    """Return the name of the retention hold that keeps the posts to this cluster until they are
    exported."""
    return f"posts to {cluster}"
