"""Turns messages into the bytes of requests, and replies into messages. Both clients use it.

A client needs no App. The command's class says which replies may come (`Command[Reply]`), and an
actor class says which events it emits.

This is the only place where the clients interpret messages. `call`, `Call.decode` and
`EventFilter.event` define every case. A `Route` and its `Readers` let C repeat the common one.

A message class has either a *fixed* id, which its code declares, or only a name, to which the
cluster assigns an id. For the latter, `message_id` returns None, and the client has to ask the
cluster. A *boxed* message only wraps a reply of another type, such as an int. A *post* is a message
for another cluster's actors, which travels among the events.

A *decoder* is a Python function of (version, body) that handles every case. A *reader* is its
counterpart for C.

The file has three parts. First come the types that describe a request and its reply: `Reader`,
`Call` and `Route`. `Codec` and `call` then encode requests, and the functions after them prepare
the decoders and readers of each class. Last, `EventFilter` selects and decodes a subscription's
events.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from itertools import chain, islice
from operator import attrgetter
from typing import Any, ClassVar, Generic, NamedTuple, TypeAlias, TypeVar
from uuid import UUID
from weakref import WeakSet

import msgspec
from attrs import define, evolve, field, frozen

from ...actors import _native
from ...actors.access.private_events import has_current_audience
from ...actors.actor import Declaration
from ...actors.codec.field_names import IRREGULAR, outline_of
from ...actors.codec.integers import decoder, sender_encoder
from ...actors.codec.message_codec import codec_for, row_codec
from ...actors.codec.parser_limits import too_deep
from ...actors.declared.sent_values import request_encoder
from ...actors.errors import Rejected, UnreadableVersion, UpcastFailed
from ...actors.fields.annotations import prepare_annotations
from ...actors.fields.text_keys import Key, TextKey, key_as_sent, text_key_of
from ...actors.message import (
    Command,
    is_boxed,
    is_event,
    is_message,
    keys_of,
    message_id,
    message_names,
    message_version,
    message_versions,
)
from ...actors.post import KEY_TYPES, POST
from ...actors.protocol.assigned_ids import ACTOR
from ...actors.protocol.slot_layout import Status
from ...actors.replies.rejections import decode_rejection
from ...actors.schema.routes import decode_key, encode_key, reply_types
from ...actors.system_messages.system_requests import SYSTEM
from ..protocol import client_frames as frames
from .carried_fields import (
    encode_with_carried_fields,
    keep_unknown_fields,
    may_carry_fields,
    on_new_carrier,
)
from .default_marks import default_entries, with_omissions_marked
from .errors import (
    KeyOutOfRange,
    NestedTooDeeply,
    UnencodableText,
    Unreadable,
    failure_of,
    unknown_message,
)
from .key_checks import NAMED
from .positions import ClusterPosition, position_class, position_in
from .request import Request
lazy from ...actors.plain.contents import complete_declaration, possible_events

M_co = TypeVar("M_co", default=Any, covariant=True)
M = TypeVar("M")
Reply = TypeVar("Reply")

DEADLINE_S = 30.0
CONNECT_S = 5.0
ATTEMPT_S = 1.0
"""The handshake timeout for one address, when there are others to try."""

ROUTES_MAX = 4096
EVENTS_CHUNK = 64
"""How many events are decoded at a time. They are few enough to be freed before the garbage
collector runs, although a chunk lives until the next one is complete, and a message may hold
several objects."""


class Reader(NamedTuple):
    """How request.c decodes the messages of one class. C leaves a body to Python if it has another
    version or an unknown field, or if `decode` fails."""

    version: int
    decode: _native.MessageCodec | Callable[[bytes], Any]
    is_boxed: bool = False
    """Whether the message only wraps a reply of another type, such as an int, in its field
    `value`."""
    outline: object = None
    """The names that the message may contain (field_names.py). A MessageCodec needs no outline,
    since it declines an unknown field."""


Readers: TypeAlias = dict[int | None, Reader | None]
"""The reader for each message id. A reader of None decodes as None, and the key None stands for all
other ids."""
LEFT_TO_PYTHON = Reader(-1, bytes)
"""A reader whose version matches no message, so that C leaves each one to Python."""


@frozen
class Event(Generic[M_co]):
    """An event delivered by a subscription. To resume after it, pass `after=event.position`.

        event = next(client.events(actor=Account))
        print(event.key, event.message)

    Events arrive once each, in log order.
    """

    position: ClusterPosition
    time_ns: int
    actor_type: int
    key: Key
    message: M_co
    """The message object; None if the subscription does not specify the message's class."""
    message_id: int
    body: bytes
    version: int = 0
    """The schema version of the message encoded in `body`."""


@frozen
class Call:
    """A request as bytes, and how to read its reply."""

    message_id: int
    key: bytes
    body: bytes
    message: type
    version: int = 0
    key_type: str = ""
    """The key's type, if only the replica can check it (key_checks.py). For a message whose id only
    the replica knows, this is instead NAMED followed by the message's name."""
    rejection: ClassVar = Rejected
    """The class that request.c calls with the reason of a rejection that has no details."""

    def request(self, is_query: bool) -> Request:
        """Create a request with exactly these bytes."""
        request = Request(self.message_id, self.key, self.body, None, self.version, "", is_query)
        request.call = self
        return request

    def result(self, reply: frames.Reply | frames.Answer) -> Any:
        """Return the reply object, or raise the error that the reply reports."""
        if reply.status == Status.UNKNOWN_MESSAGE:
            raise unknown_message(reply, self.message)
        if reply.status == Status.REJECTED:
            raise decode_rejection(reply.body, self.message)
        if reply.status:
            raise failure_of(reply)
        return self.decode(reply)

    def outcome(self, reply: frames.Reply | frames.Answer | bytes) -> Any:
        """Return or raise as `result` does, for a reply that is either a frame or its bytes."""
        return self.result(frame_of(reply))

    def decode(self, reply: frames.Reply | frames.Answer) -> Any:
        """Decode a successful reply. Raises Unreadable."""
        decoders = _reply_decoders(self.message)
        # An unknown id belongs to the reply class without a fixed id, if there is one. The id 0
        # means that the reply is None.
        fallback = decoders.get(None) if reply.message_id else None
        decode = decoders.get(reply.message_id, fallback)
        try:
            if decode is not None:
                return decode(reply.version, reply.body)
            if reply.message_id == 0:
                return None
            raise Unreadable(
                f"in this client's code, {self.message.__qualname__} declares no reply with id "
                f"{reply.message_id}"
            )
        except Unreadable as error:
            # A command gets a Reply. A query gets an Answer, and has changed nothing.
            if isinstance(reply, frames.Reply):
                raise Unreadable(
                    f"The command was applied, but its reply is lost: {error}"
                ) from error
            error.applied = False
            raise


def frame_of(reply: frames.Reply | frames.Answer | bytes) -> frames.Reply | frames.Answer:
    """Return `Request.reply` as a frame. C stores only the frame's bytes there."""
    frame = frames.decode(reply) if isinstance(reply, bytes) else reply
    assert isinstance(frame, frames.Reply | frames.Answer)
    return frame


def position_of(query: Request, cluster_id: bytes) -> ClusterPosition:
    """Return the log position that the answer to a query reflects."""
    answer = frame_of(query.reply)
    assert isinstance(answer, frames.Answer)
    return position_in(cluster_id, answer.position)


class Route(NamedTuple):
    """All that C needs to encode the messages of one class (request_encoding.c), and to decode
    their replies (request.c). C reads the fields by position."""

    key_class: type
    message_id: int
    version: int
    key_type: str
    codec: _native.MessageCodec | None
    encode: Callable[[Any], bytes]
    """Encodes what `codec` cannot."""
    readers: Readers
    call: Call
    """Decodes what `readers` cannot."""
    encode_key: Callable[[Any], bytes] | None = None
    """Encodes a key that is not a str, an int or bytes."""
    name: str = ""
    """The name of a message without a fixed id, if the call is made for another caller."""
    defaults: tuple[bytes, ...] = ()
    """The entries of a body that get a mark if they were omitted (default_marks.py)."""


def add_route(routes: dict[type, Route], key: Any, encoded: Call, name: str = "") -> None:
    """Cache a route, so that C can encode later calls with this message class and type of key."""
    cls = encoded.message
    if len(routes) >= ROUTES_MAX:
        routes.clear()
    route = routes[cls] = Route(
        key.__class__,
        encoded.message_id,
        encoded.version,
        encoded.key_type,
        _native_codec(cls),
        sender_encoder(cls) if message_id(cls) == SYSTEM else request_encoder(cls),
        _reply_readers(cls),
        evolve(encoded, key=b"", body=b""),
        _key_encoder(cls, key),
        name,
        default_entries(cls),
    )
    # A record that the client has received may *carry* fields that its class lacks, and the codec
    # in C would not send them back (carried_fields.py). When a class first has such a record, all
    # routes are dropped. Another thread may do that at any time, so this check must come after the
    # route is added: then either the check sees the record, or the other thread drops the route.
    if may_carry_fields(cls):
        routes[cls] = route._replace(codec=None, encode=encode_with_carried_fields)


def _key_encoder(cls: type, key: Any) -> Callable[[Any], bytes] | None:
    """Return the function that encodes keys like this one, or None if C needs none or must leave
    them to Python."""
    if type(key) is UUID:
        return attrgetter("bytes")
    if isinstance(key, tuple | Enum) and isinstance(key_as_sent(cls, key), str):
        return lambda key: key_as_sent(cls, key).encode()
    return None


@define(eq=False)
class Codec:
    """Turns the messages of one client into requests."""

    routes: dict[type, Route] = field(factory=dict[type, Route])
    """The route of each message class that was sent before. This is a cache, and may be cleared."""
    ids: dict[str, int] = field(factory=dict[str, int])
    """The ids of names, as far as the session has learned them (key_checks.py)."""
    routes_for_callers: dict[type, Route] = field(factory=dict[type, Route])
    """The routes for calls that name a caller (callers.py), cached as `routes` is."""

    def __attrs_post_init__(self) -> None:
        _codecs.add(self)

    def request(self, key: Key, message: Command[Any], is_query: bool) -> Request:
        """Encode a message. Whatever is wrong with it is raised here, before it gets a number."""
        request = _native.encode_request(self.routes, key, message, is_query, None)
        return request or self._encode(key, message, is_query)

    def drop_routes_without_ids(self) -> None:
        """Forget the routes that lack an id, after `ids` has grown. Otherwise each of their
        requests would ask for the id again."""
        for cls, route in self.routes.copy().items():  # Another thread may add one.
            if route.key_type.startswith(NAMED):
                self.routes.pop(cls, None)

    def _encode(self, key: Key, message: Command[Any], is_query: bool) -> Request:
        """Encode any message in Python, and add a route for the next one of its class."""
        encoded = call(key, message)
        id, version, key_type = encoded.message_id, encoded.version, encoded.key_type
        # Use the id of the message's name if the session has learned it. Otherwise the id is 0, and
        # the session asks for it before it sends the request.
        if key_type.startswith(NAMED):
            id = self.ids.get(key_type.removeprefix(NAMED), 0)
            if id:
                key_type = ""
        request = Request(id, encoded.key, encoded.body, None, version, key_type, is_query)
        request.call = encoded
        add_route(self.routes, key, evolve(encoded, message_id=id, key_type=key_type))
        return request


_codecs = WeakSet[Codec]()


def _drop_all_routes() -> None:
    """Make every client of this process choose its encoders again: see `add_route`."""
    for codec in _codecs.copy():
        codec.routes.clear()
        codec.routes_for_callers.clear()


on_new_carrier.append(_drop_all_routes)


def call(key: Key, message: Command[Any]) -> Call:
    """Encode a command or a query for the actor with this key.

    Whatever is wrong with it is raised here, before it gets a number in the session.
    """
    try:
        return _encoded_call(key, message)
    except UnicodeEncodeError as error:
        raise UnencodableText(*error.args) from None
    except RecursionError:
        raise NestedTooDeeply(f"{type(message).__qualname__} is {too_deep()}") from None


def _encoded_call(key: Key, message: Command[Any]) -> Call:
    cls = type(message)
    id, version = _id_and_version(cls)
    key = key_as_sent(cls, key)
    key_class = type(key)
    if isinstance(key, int) and not -(1 << 63) <= key < 1 << 63:
        raise KeyOutOfRange(f"the key {key} does not fit into 64 bits")
    key_type = ""
    # If this process knows no actor that takes the message, only the replica can check the key's
    # type. `key_type` then names that type.
    if key_class not in keys_of(cls):
        _check_key(cls, key)
        if id != SYSTEM and not keys_of(cls):
            key_type = next(name for name, base in KEY_TYPES.items() if isinstance(key, base))
    if message_id(cls) is None:
        key_type = NAMED + message_names(cls)[0]
    encoded_key = encode_key(key_class, key)
    body = with_omissions_marked(message, encode_with_carried_fields(message))
    return Call(id, encoded_key, body, cls, version, key_type)


@lru_cache(maxsize=4096)
def _id_and_version(cls: type) -> tuple[int, int]:
    """Return the id and the version of a message class. Raises TypeError if it cannot be sent."""
    if _native.Method in cls.__mro__:
        raise TypeError("call the method to build its message, as in Account.deposit(100)")
    if not is_message(cls):
        raise TypeError(
            f"{cls.__qualname__} is not a message; give the key and then the message, as in "
            '("ann", Account.deposit(100)). A message class needs @message(id=...)'
        )
    _reply_decoders(cls)  # This raises if a reply's class is not defined.
    return message_id(cls) or 0, message_version(_prepared(cls))


def _prepared(cls: type) -> type:
    """Resolve a class's annotations, as far as possible. A class may name types that were defined
    after it, and a client needs no App that checks it."""
    with suppress(NameError):
        prepare_annotations(cls)
    return cls


def _check_key(cls: type, key: Any) -> None:
    """Reject a key whose type is invalid, or wrong for the actor that takes this message."""
    keys = keys_of(cls)
    if not isinstance(key, tuple(KEY_TYPES.values())):
        raise TypeError(
            f"the key of an actor is a UUID, str, int or bytes, not {type(key).__name__}"
        )
    if keys and not isinstance(key, tuple(keys)):
        kind, actor = next(iter(keys.items()))
        raise TypeError(
            f"{cls.__qualname__} goes to {actor}, whose keys are {kind.__name__}: {key!r} is {type(key).__name__}"
        )


@lru_cache(maxsize=4096)
def _reply_decoders(message: type) -> dict[int | None, Any]:
    """Return the decoders of a message's replies, by id.

    A reply without a fixed id is under None, and matches whichever id the log assigned.
    """
    return {message_id(cls): _decoder(cls) for cls in reply_types(message) if is_message(cls)}


@lru_cache(maxsize=4096)
def _reply_readers(message: type) -> Readers:
    return {0: None, **_readers(reply_types(message))}  # A reply of None has the id 0.


def _readers(classes: Iterable[type]) -> Readers:
    return {message_id(cls): _reader(cls) for cls in classes if is_message(cls)}


def _reader(cls: type) -> Reader:
    """Return the reader for a class. It uses a codec in C if the class has one, and otherwise a
    decoding function."""
    version = message_version(_prepared(cls))
    keeps_fields = _keeps_fields(cls)
    codec = row_codec(cls) if is_boxed(cls) and not keeps_fields else _native_codec(cls)
    if codec:
        return Reader(version, codec, is_boxed(cls))
    # With an outline, C notices a field that the class lacks, and leaves the body to Python, which
    # keeps that field.
    return Reader(version, decoder(cls), is_boxed(cls), _outline(cls) if keeps_fields else None)


def _keeps_fields(cls: type) -> bool:
    """Return whether `cls` holds a record that its receiver may send back (carried_fields.py)."""
    if message_id(cls) == SYSTEM:
        return False
    # A message is itself a record. A box is removed, so only the records inside it count.
    return not is_boxed(cls) or "__record_types__" in vars(cls)


@lru_cache(maxsize=4096)
def _native_codec(cls: type) -> _native.MessageCodec | None:
    try:
        return codec_for(cls)
    except NameError:  # A field's type is not defined yet.
        return None


def _outline(cls: type) -> object:
    try:
        return outline_of(cls)
    except NameError:  # A field's type is not defined yet.
        return IRREGULAR


def _keeping_decoder(cls: type) -> Callable[[bytes], Any]:
    """Return a decoder whose records keep the fields that their classes lack."""
    decode: Any = decoder(_prepared(cls))
    if not _keeps_fields(cls):
        return decode
    outline = _outline(cls)

    def decoded(body: bytes) -> Any:
        message = decode(body)
        if not _native.has_only_known_names(body, outline):
            keep_unknown_fields(message, body)
        return message

    return decoded


def _decoder(cls: type) -> Callable[[int, bytes], Any]:
    """Return a function that decodes any version of the class, and upcasts it to the current
    one."""
    versions = message_versions(cls)
    decode = _keeping_decoder(cls)
    unwraps = is_boxed(cls)

    def decoded(version: int, body: bytes) -> Any:
        try:
            if version != versions.current:
                body = versions.lift_body(version, body)
            return decode(body).value if unwraps else decode(body)
        except (UnreadableVersion, UpcastFailed) as error:
            raise Unreadable(str(error)) from error
        except RecursionError as error:
            raise Unreadable(f"{cls.__qualname__} is {too_deep()}") from error
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise Unreadable(
                f"{cls.__qualname__} has different fields in this client's code: {error}"
            ) from error

    return decoded


def _problem_of_event(error: Unreadable) -> str:
    if not isinstance(error.__cause__, msgspec.ValidationError):
        return str(error).rstrip(".")
    return (
        f"{error}. Or its handler emitted a wrong value, which cluster versions before 11 allow: "
        "to read such events, declare the field so that the value fits"
    )


def _how_to_skip(position: frames.Position) -> str:
    text = ".".join(map(str, position))
    return f"To skip event {text}, subscribe again with `after=error.position`"


def _event_key(kind: type | TextKey, encoded: bytes) -> Key:
    try:
        return decode_key(kind, encoded)
    except ValueError as error:
        raise Unreadable(
            f"the event's actor has a different key type in this client's code: {error}"
        ) from error


@lru_cache(maxsize=256)
def _declaration_of(cls: type) -> Declaration:
    """Return the complete declaration of an actor class.

    This inspects the class's code, which takes longer than anything else in a subscription.
    """
    return complete_declaration(cls)


@lru_cache(maxsize=256)
def _events_of(actor: type) -> tuple[type, ...]:
    return possible_events(actor, _declaration_of(actor))


@frozen(eq=False)
class EventFilter:
    """The events that a subscription wants, selected by actor class, key and message class. Each of
    the three is optional.

    The replica selects by actor class and key. The client selects by message class (`wants`).
    """

    actor_type: int
    """The id of the actor class; 0 for any class, or if only the cluster knows the id."""
    key: bytes
    """The encoded key; empty for any key."""
    key_kind: type
    """The type to which an event's key is decoded."""
    decoders: dict[int, Any]
    """The decoder for each message id. `take_ids` fills this and `readers` from `classes`."""
    decoded_only: bool = False
    """Whether the subscription wants only the messages that it can decode."""
    readers: Readers = field(factory=dict[int | None, Any], kw_only=True, repr=False)
    classes: tuple[type, ...] = field(default=(), kw_only=True, repr=False)
    names: list[str] = field(factory=list[str], kw_only=True, repr=False)
    """The names whose ids only the cluster knows."""
    actor_name: str = field(default="", kw_only=True, repr=False)
    """The name of the actor class, if only the cluster knows its id."""

    @classmethod
    def of(
        cls,
        actor: type | None,
        key: Key | None,
        message: type | tuple[type, ...] | None = None,
        *,
        all_private: bool = True,
    ) -> EventFilter:
        """Build the filter from the caller's arguments."""
        messages: tuple[type, ...] = ()
        if isinstance(message, tuple):
            messages = message
        elif message is not None:
            messages = (message,)
        declared = None if actor is None else _declaration_of(actor)
        # If the caller names no classes, decode all that the actor may emit.
        classes = messages or (_events_of(actor) if actor else ())
        for emitted in classes:
            if not is_message(emitted):
                raise TypeError(f"{emitted!r} is not a message; decorate it with @message(id=...)")
            # A subclass of `Actor`, which unlike an `@actor` class has `names`, may emit any event
            # class of its app.
            may_be_borrowed = declared and declared.names and is_event(emitted)
            if declared and emitted not in declared.emits and not may_be_borrowed:
                raise TypeError(f"{actor!r} does not emit {emitted.__qualname__}: see its `emits=`")
        # Check the audience of each event class. If none is known, None asks about the actor class.
        checked = messages or (declared and declared.emits) or (None,)
        if actor and not all_private and any(has_current_audience(actor, each) for each in checked):
            raise TypeError(
                f'{actor.__qualname__} has audience="current", which only the web server can check '
                "for each user: pass all_private=True"
            )
        if declared is None and key is not None:
            raise TypeError("key= needs the actor's class too: pass it as actor=")
        key_kind = declared.key if declared else bytes
        if key is not None and (text_key := text_key_of(actor)):
            key = text_key.text(key)
        encoded_key = b"" if key is None else encode_key(key_kind, key)
        actor_type = (declared.id or 0) if declared else 0
        # Collect the names of the classes without a fixed id. The subscription asks for their ids.
        names = [message_names(each)[0] for each in classes if message_id(each) is None]
        actor_name = ""
        if declared and not actor_type:
            actor_name = ACTOR + declared.names[0]
            names.append(actor_name)
        wanted = cls(
            actor_type=actor_type,
            key=encoded_key,
            key_kind=key_kind,
            decoders={},
            decoded_only=bool(messages),
            classes=classes,
            names=names,
            actor_name=actor_name,
        )
        wanted.take_ids({})  # The classes with fixed ids can be prepared now.
        return wanted

    def take_ids(self, ids: Mapping[str, int]) -> int:
        """Prepare the decoders, given the ids that the cluster has assigned to `names`. Returns the
        id of the actor type."""
        self.decoders.clear()
        self.readers.clear()
        for cls in self.classes:
            id = message_id(cls) or ids.get(message_names(cls)[0])
            if id:
                self.decoders[id], self.readers[id] = _decoder(cls), _reader(cls)
        if not self.decoded_only:
            # Events of any other class arrive with None as their message. Posts are left to Python,
            # which drops them.
            self.readers.update({None: None, POST: LEFT_TO_PYTHON})
        return ids.get(self.actor_name, self.actor_type)

    def wants(self, frame: frames.EventFrame) -> bool:
        """Return whether the caller asked for this event's class. Posts are never wanted."""
        return frame.message_id in self.decoders if self.decoded_only else frame.message_id != POST

    def events(
        self, received: Iterable[frames.EventFrame], cluster_id: bytes = frames.ANY_CLUSTER
    ) -> Iterator[Event[Any]]:
        """Decode the frames that match the filter."""
        return chain.from_iterable(self._chunks(iter(received), cluster_id))

    def _chunks(
        self, unread: Iterator[frames.EventFrame], cluster_id: bytes
    ) -> Iterator[Iterable[Event[Any]]]:
        """Yield the events in chunks. C turns each frame into an Event if it can, and otherwise
        leaves the frame in the chunk, and reports that in `has_frames`."""
        options = (
            frames.EventFrame,
            Event,
            self.key_kind,
            self.readers,
            position_class(cluster_id),
        )
        while True:
            items, has_frames = _native.read_events(islice(unread, EVENTS_CHUNK), *options)
            if not items:
                return
            yield self._remaining(items, cluster_id) if has_frames else items

    def _remaining(self, items: list[Any], cluster_id: bytes) -> Iterator[Event[Any]]:
        """Lazily decode the frames that C has left, so that an error loses no earlier event."""
        for item in items:
            if type(item) is not frames.EventFrame:
                yield item
            elif self.wants(item):
                yield self.event(item, cluster_id)

    def event(self, frame: frames.EventFrame, cluster_id: bytes = frames.ANY_CLUSTER) -> Event[Any]:
        """Decode one frame. Raises Unreadable, with the position after which to subscribe again."""
        position = position_in(cluster_id, frame.position)
        decode = self.decoders.get(frame.message_id)
        try:
            key = _event_key(self.key_kind, frame.key)
            message = None if decode is None else decode(frame.version, frame.body)
        except Unreadable as error:
            unreadable = Unreadable(f"{_problem_of_event(error)}. {_how_to_skip(frame.position)}")
            unreadable.position = position
            raise unreadable from error.__cause__
        return Event(
            position,
            frame.time_ns,
            frame.actor_type,
            key,
            message,
            frame.message_id,
            frame.body,
            frame.version,
        )
