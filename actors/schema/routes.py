"""Routes: which method of which actor type handles a message, and how keys are encoded.

The App (app.py) builds the routes from its classes and passes them to the schema, the RESP commands
and the machine, so none of those depends on the App.

- `encode_key` and `decode_key` convert the keys of actors.
- `ActorType` describes an actor class: its keys, its events and who receives them, and its codecs.
- `Route` joins a message class to its method, and `reply_types` finds the classes of its replies.
- `known_fields_only` makes a command's decoder refuse unknown fields.

A *guard* is an `allow=` option, and a *page* is a web client. A *graph* is the stored form of an
actor with shared or undeclared objects. Any other actor is stored as a tree, in plain msgpack.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection
from enum import Enum
from functools import partial
from types import NoneType, UnionType
from typing import Any, NamedTuple, Union, cast, get_args, get_origin
from uuid import UUID

import attrs
import msgspec

from .. import _native
from ..access import ANYONE, Guard, class_guard
from ..access.private_events import AudienceRule, event_guard
from ..actor import RESULT_KINDS, Method
from ..app_modules.class_scope import referent, type_parameters
from ..codec import integers
from ..codec.former_names import former_names_of
from ..effect import Effect, is_effect
from ..errors import DefinitionError, UnreadableVersion
from ..fields.aliases import without_alias
from ..fields.required_fields import UNSET, blank_actor, required_fields
from ..fields.text_keys import Key, TextKey, text_key_of, text_of_key
from ..message import Command, box_of, is_message, message_id, message_names
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY
from ..versions import Versions
lazy from ..undeclared.serializing.codec import (
    GraphCodec,
    array_of,
    graphs_in,
    holds_graphs,
    is_graph,
)

Decode = Callable[[bytes], Any]
"""A function that decodes a message's msgpack."""

encode_body: Callable[[object], bytes] = integers.encode

KEY_INT_BYTES = 8
KEY_UUID_BYTES = 16
NO_KEY = b""
"""The key of a command or a query that is a function rather than a method."""


def key_and_message(first: Any, second: Any) -> tuple[Key, Any]:
    """Normalize the arguments of `ask`, `query` or `send`; a function's message has no key."""
    if second is not None:
        return first, second
    if not getattr(first, "__is_keyless__", False):
        raise TypeError(wordings.KEY_MISSING.text(RUNNING_ENTRY.rules, given=first))
    return NO_KEY, first


def encode_key(kind: type, key: Key) -> bytes:
    """Return the canonical bytes of a key: UTF-8, 8 bytes little-endian signed, the bytes, or a
    UUID's 16."""
    if type(key) is not kind:
        raise TypeError(f"the key must be {kind.__name__}, not {type(key).__name__}")
    if isinstance(key, str):
        return key.encode()
    if isinstance(key, int):
        return key.to_bytes(KEY_INT_BYTES, "little", signed=True)
    return key.bytes if isinstance(key, UUID) else key


def decode_key(kind: type | TextKey, encoded: bytes) -> Key:
    """Decode a key. Raises ValueError if the bytes are not a valid key of this kind."""
    if kind is str:
        return encoded.decode()
    if kind is int:
        if len(encoded) != KEY_INT_BYTES:
            raise ValueError("an int key has 8 bytes")
        return int.from_bytes(encoded, "little", signed=True)
    if kind is UUID:
        if len(encoded) != KEY_UUID_BYTES:
            raise ValueError("a UUID key has 16 bytes")
        return UUID(bytes=encoded)
    return kind.from_bytes(encoded) if isinstance(kind, TextKey) else encoded


class Objection(NamedTuple):
    """Why an actor may not emit an event. Both are sentences without their final period."""

    problem: str
    remedy: str


@attrs.frozen(eq=False)
class SharedEvents:
    """The events that an actor *borrows*, and those that it may not emit (plain/shared_events.py).

    An actor may emit a borrowed event, although its own code does not name the event's class.
    """

    borrowed: frozenset[type] = frozenset()
    """The events that the actor's own code does not name."""
    withheld: dict[type, Objection] = attrs.field(factory=dict[type, Objection])
    """The events that the actor may not emit, whether it names them or not."""

    @property
    def withheld_from_pages(self) -> list[type]:
        """Return the withheld events for pages that the actor names. They may be in no App, yet
        their other mistakes belong in the App's report."""
        named = (event for event in self.withheld if event not in self.borrowed)
        return [event for event in named if vars(event).get("__web__")]


@attrs.frozen(eq=False)
class ActorType:
    """One actor class, and what is needed to store its instances."""

    id: int
    cls: type
    key: type
    emits: dict[type, int]
    """The id of each event class that the actor may emit."""
    _decode_tree: Decode
    """The decoder of an actor without shared or undeclared objects. `graph_codec` reads the
    others."""
    versions: Versions
    _decode_many: Callable[[bytes], list[Any]]
    graph_codec: GraphCodec = attrs.field(repr=False)
    indexes: dict[str, Any] = attrs.field(factory=dict[str, Any], repr=False)
    """Each `DeclaredIndex` (indexes/indexes.py), by the names of its fields."""
    is_keyless: bool = attrs.field(default=False, repr=False)
    """Whether this type stands in for the actor of the app's functions."""
    is_created_explicitly: bool = attrs.field(default=False, repr=False)
    """Whether only a `@command(creates=True)` creates actors of this type."""
    domains: dict[str, Any] = attrs.field(factory=dict[str, Any], repr=False)
    """Each `Domain` (indexes/domains.py), by the name of its field."""
    shared: SharedEvents = attrs.field(factory=SharedEvents, repr=False)
    audience: AudienceRule = attrs.field(
        default=attrs.Factory(lambda self: AudienceRule.of(self.cls), takes_self=True),
        init=False,
        repr=False,
    )
    """Who receives the events that have no guard of their own."""
    event_audiences: dict[int, AudienceRule] = attrs.field(init=False, repr=False)
    """Who receives each event that has a guard of its own, by message id."""

    has_text_keys: bool = attrs.field(
        default=attrs.Factory(lambda self: text_key_of(self.cls) is not None, takes_self=True),
        init=False,
        repr=False,
    )
    """Whether the keys are tuples or enums, so that not every string stands for one."""
    create: Callable[[], Any] = attrs.field(init=False, repr=False)
    """Makes a new actor. Its fields without a default are unset."""

    @create.default  # pyright: ignore[reportFunctionMemberAccess, reportUntypedFunctionDecorator]
    def _creator(self) -> Callable[[], Any]:
        unset = dict.fromkeys(required_fields(self.cls), UNSET)
        construct = getattr(self.cls, "__construct__", self.cls)
        return partial(construct, **unset) if unset else construct

    @event_audiences.default  # pyright: ignore[reportAttributeAccessIssue, reportUnknownMemberType, reportUntypedFunctionDecorator]
    def _own_audiences(self) -> dict[int, AudienceRule]:
        guarded = (event for event in self.emits if event_guard(event))
        return {self.emits[event]: AudienceRule.of(self.cls, event) for event in guarded}

    @property
    def named_events(self) -> dict[type, int]:
        """The events of `emits` that the actor does not borrow."""
        return {cls: id for cls, id in self.emits.items() if cls not in self.shared.borrowed}

    def needs_receivers(self, event: type) -> bool:
        """Return whether an event of `emits` reaches pages only with `to=`, because it is
        borrowed."""
        return event in self.shared.borrowed and event_guard(event) is None

    def audience_of(self, message_id: int) -> AudienceRule:
        """Return who receives the event with this id. For any other id, that is the class's
        rule."""
        return self.event_audiences.get(message_id, self.audience)

    def encode_key(self, key: Any, *, takes_enums: bool = True) -> bytes:
        """Return the bytes of a key as Python code gives it. Raises TypeError for another type."""
        if type(key) is not self.key:
            if text_key := text_key_of(self.cls):
                key = text_key.text(key)
            elif takes_enums and isinstance(key, Enum) and isinstance(key, str):
                key = text_of_key(key)
        return encode_key(self.key, cast(Any, key))

    def decode_key(self, encoded: bytes) -> Any:
        """Decode a key to what its actor sees. Raises ValueError if the bytes are no valid key."""
        text_key = text_key_of(self.cls) if self.has_text_keys else None
        return text_key.from_bytes(encoded) if text_key else decode_key(self.key, encoded)

    def blank(self) -> Any:
        """Make an actor to replace one whose state is lost."""
        return blank_actor(self.cls)

    def encode(self, instance: object) -> bytes:
        """Encode an actor. The bytes also tell which of its objects are shared, and which are only
        equal."""
        return self.graph_codec.encode(instance)

    def decode(self, body: bytes) -> Any:
        """Decode the result of `encode`."""
        return self.graph_codec.read(body) if is_graph(body) else self._decode_tree(body)

    def encode_state(self, instance: object) -> bytes:
        """Encode one actor as an array, which `decode_states` reads."""
        return array_of([self.encode(instance)])

    def decode_states(self, version: int, payload: bytes | memoryview) -> list[Any]:
        """Decode a msgpack array of states. An older version is upcast, a newer one refused."""
        if holds_graphs(payload):
            return [self.graph_codec.read(body, version) for body in graphs_in(payload)]
        if version != self.versions.current:
            payload = self.versions.lift_bodies(version, bytes(payload))
        return self._decode_many(payload)  # type: ignore[arg-type]

    @property
    def version(self) -> int:
        """The version that states are written with."""
        return self.versions.current

    @property
    def name(self) -> str:
        """The class's name, for messages."""
        return self.cls.__qualname__


def unnamed_events(actors: Collection[ActorType]) -> set[type]:
    """Return the events that some of an app's actors borrow, and that none of them names."""
    emitted = {event for actor in actors for event in actor.emits}
    return emitted.difference(*(actor.named_events for actor in actors))


@attrs.frozen(eq=False)
class Route:
    """The method that handles one message class."""

    message: type
    message_id: int
    actor: ActorType
    method: Method
    decode: Decode
    # The wire id of each class that the method may return; NoneType is 0.
    replies: dict[type, int]
    versions: Versions

    @property
    def allow(self) -> Guard | None:
        """The method's `allow=`, or else its class's."""
        return self.method.guard or class_guard(self.actor.cls)

    @property
    def guard(self) -> Guard | None:
        """The method's guard; None if it admits every client."""
        guard = self.allow
        return None if guard is None or guard.allow == ANYONE else guard

    def decoder(self, version: int) -> Decode:
        """Return a decoder for this version of the message, which upcasts to the current
        version."""
        decode, versions = self.decode, self.versions
        if version == versions.current:
            return decode
        return lambda body: decode(versions.lift_body(version, body))

    @property
    def call(self) -> Callable[[Any, Any, Any], Any]:
        """The function with the signature (actor, message, context), whether or not it declares a
        context. For a method that takes a result, `message` is the pair of message and result.
        """
        function = self.method.function
        if self.method.as_handler is not None:
            return self.method.handler
        if self.method.kind in RESULT_KINDS and not self.method.takes_context:
            return lambda instance, pair, _: function(instance, *pair)
        if self.method.kind in RESULT_KINDS:
            return lambda instance, pair, context: function(instance, *pair, context)
        if self.method.takes_context:
            return function
        return lambda instance, message, _: function(instance, message)


def reply_types(message: type) -> tuple[type, ...]:
    """Return the classes of a message's replies, as its `Command[...]` or `Effect[...]` lists them.
    Without such a base, that is NoneType.

    A method without message classes, or an effect without an id, may declare any type. Its value
    then travels in a *box*, a generated message with one field (message.py).
    """
    # `__box__` is the box that an earlier call has made, and `__returns__` is the return annotation
    # of the method from which the message class was generated.
    if "__box__" in vars(message):
        return (vars(message)["__box__"],)
    declared = [
        get_args(base)[0]
        for base in getattr(message, "__orig_bases__", ())
        if get_origin(base) in (Command, Effect)
    ]
    hint = vars(message).get("__returns__", declared[0] if declared else None)
    can_box = "__returns__" in vars(message) or (is_effect(message) and message_names(message))
    module_globals = getattr(sys.modules.get(message.__module__), "__dict__", {})
    try:
        hint = referent(hint, module_globals | type_parameters(message))
        # Do not look through an alias if a box is possible: existing logs have such replies in
        # boxes.
        parts = _alternatives(hint, through_aliases=not can_box)
    except NameError as error:
        name = getattr(hint, "__forward_arg__", hint)
        raise DefinitionError(
            f"{message.__qualname__}: the reply {name} is not defined at module level"
        ) from error
    replies = tuple(NoneType if part is None else part for part in parts)
    # A reply that is no message class needs a box, and so do several message classes without ids of
    # their own. If no box is possible, both are errors.
    non_messages = [
        reply
        for reply in replies
        if reply is not NoneType and not (isinstance(reply, type) and is_message(reply))
    ]
    without_ids = [
        reply
        for reply in replies
        if reply not in non_messages and reply is not NoneType and message_id(reply) is None
    ]
    # Clients distinguish replies by id, and take an unknown id for the one class that has none.
    is_ambiguous = len(without_ids) > 1 and not is_effect(message)
    if not non_messages and not is_ambiguous:
        return replies
    if can_box:
        message.__box__ = box_of(message, hint)  # type: ignore[attr-defined]
        return reply_types(message)
    if non_messages:
        raise DefinitionError(
            f"{message.__qualname__}: a reply is a @message class or None, not {non_messages[0]!r}"
        )
    raise DefinitionError(
        f"{message.__qualname__}: give its reply classes ids, as in @message(id=...); at most one "
        "may lack an id"
    )


def _alternatives(hint: Any, *, through_aliases: bool) -> tuple[Any, ...]:
    hint = without_alias(hint) if through_aliases else hint
    if get_origin(hint) not in (Union, UnionType):
        return (hint,)
    parts = (_alternatives(part, through_aliases=through_aliases) for part in get_args(hint))
    return tuple(part for inner in parts for part in inner)


FIXMAP = 0x80
"""The first byte of a msgpack map with up to 15 entries, less their number."""
_decode_names = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode


def known_fields_only(message: type, decode: Decode) -> Decode:
    """Wrap `decode` for clients' commands, so that it refuses a field that the class lacks.
    Ignoring the field would drop something that the sender intended. The exception is an argument
    that its caller has omitted, and that only holds its default."""
    fields = attrs.fields(message)
    names = frozenset(field.name for field in fields)
    # If each field is required, a decodable map with just that many entries has no room for an
    # unknown field. `full_head` is the first byte of such a map.
    are_required = all(f.init and f.default is attrs.NOTHING and f.alias == f.name for f in fields)
    full_head = bytes([FIXMAP | len(names)]) if are_required and len(names) < 16 else None
    names = names.union(*former_names_of(message).values())

    def decode_known(body: bytes) -> Any:
        decoded = decode(body)
        # Decode the names that were sent, unless the map's first byte shows that all are known.
        if body[:1] == full_head:
            return decoded
        sent = _decode_names(body)
        if not names.issuperset(sent):
            unknown = sent.keys() - names
            if RUNNING_ENTRY.rules.unknown_defaults_ignored:
                unknown -= _native.marked_names(body)
            if unknown:
                raise UnreadableVersion(
                    wordings.UNKNOWN_FIELD.text(
                        RUNNING_ENTRY.rules, message=message.__qualname__, field=min(unknown)
                    )
                )
        return decoded

    return decode_known
