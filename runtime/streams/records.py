"""Converts between what a stream holds, as JSON, and events, commands and posts. A *post* is a
command for another cluster. No I/O.

    an event    {"position": "7.0.1", "time_ns": 1, "actor": "Lot", "key": "lamp", "message": "Sold", "fields": {}}
    a command   {"key": "lamp", "message": "Bid", "fields": {}}, perhaps with "version": 0
    a method    {"key": "lamp", "message": "Lot.bid", "fields": {}}; a function has no "key"
    a post      {"position": "7.0.2", "time_ns": 1, "sender": "shop", "post": {}, "key": "lamp"}

An exporter uses `EventRecords` or `PostRecords` to turn each event of the log into a `Record`. An
importer uses `MessageReader` to turn each message of a source into a `Content`.

Values are in the format MESSAGES of actors/codec/json_values.py. An event's fields are read without
its class, so an exporter with older code leaves out none. A post carries its command as msgpack,
which keeps every value as it is. Its "key" repeats the target's key for people who search the
stream; no importer reads it.

A *build* is one version of the app. A `Route` describes one command class of the app: its id, its
versions, and the actor class that handles it.
"""

import codecs
import re
import sys
from collections.abc import Callable, Container
from contextlib import suppress
from functools import cache
from typing import Any, NamedTuple, cast

import attrs
import msgspec
from attrs import Factory, define, field, frozen

from ...actors.access.private_events import decode_audience
from ...actors.app import App
from ...actors.codec.client_json import encode_for_clients, encode_part
from ...actors.codec.former_names import all_names, renamer_for
from ...actors.codec.integers import decode_untyped
from ...actors.codec.json_input import NESTING
from ...actors.codec.json_values import encode_json, is_surely_finite
from ...actors.codec.parser_limits import with_digit_limit
from ...actors.fields.arguments import built_from_json, unknown_argument
from ...actors.fields.text_keys import Key
from ...actors.limits import MESSAGE_BYTES_MAX, POST_ENVELOPE_BYTES
from ...actors.machine_state.retained_events import Position
from ...actors.machine_state.streams import SinkEnd
from ...actors.message import message_names, message_versions
from ...actors.post import KEY_TYPES, POST, EncodedCommand, Post, by_name, decode_post
from ...actors.protocol.failure import describe_error, shortened
from ...actors.protocol.slot_layout import RawEvent
from ...actors.schema.declared_values import as_declared
from ...actors.schema.routes import Route, decode_key, encode_body, encode_key
from ...actors.system_messages.system_requests import NO_KEY, FormerClasses
from ..client.codec import Event
from ..client.default_marks import with_omissions_marked
from ..client.log_ids import LogIds
from ..client.positions import position_in
from ..errors import OperatorError
from .plain_commands import ReadPlain, plain_reader
from .skip import SKIP, Skip

Format = Callable[[Event[Any]], object]
"""A user's own format: a function that turns an event into bytes, a string, or any JSON value. If
it returns None or SKIP, the event is left out."""

NEEDS_CLASS = (TypeError, msgspec.DecodeError)
"""The errors from reading an event without its class, which fails if the event has an object as the
key of a dict."""

_encode_line = msgspec.json.Encoder().encode


def position_text(position: Position) -> str:
    """Format a position, as in 7.0.1."""
    return f"{position[0]}.{position[1]}.{position[2]}"


def parse_position(text: str) -> Position:
    """Parse a position such as 7.0.1. Raises ValueError."""
    index, ordinal, number = map(int, text.split("."))
    if not (0 <= index < 1 << 63 and 0 <= ordinal < 1 << 32 and 0 <= number < 1 << 32):
        raise ValueError(f"{text} is not a valid position")
    return index, ordinal, number


class Record(NamedTuple):
    """An event as a sink gets it."""

    position: Position
    time_ns: int
    actor: str
    key: Key
    message: str
    value: bytes
    """The event's fields as JSON, or what the user's format has returned."""
    line: bytes
    """One line of JSON with all of the above."""
    payload: bytes
    """What a message broker carries: the line, or exactly what the user's format returned."""
    audience: tuple[str, ...] | None = None
    """The callers who may see the event, or None if it is public."""

    def as_end(self, sequence: int = 0) -> SinkEnd:
        """Return the end of a sink whose last record is this one."""
        return SinkEnd(self.position, self.time_ns, sequence)


class _ClassMissing(Exception):
    """Neither the App nor the cluster has what it takes to write an event."""


class _WrongValue(Exception):
    """An event does not fit its class. Before cluster version 11, a handler could emit one."""


@define(eq=False)
class EventRecords:
    """Makes records of the application's events.

    If the App lacks an event's class or version, the event is written as it is stored. The result
    is the same record that the build which emitted the event would have made.
    """

    app: App
    format: Format | None = None
    ids: LogIds = field(default=Factory(lambda self: LogIds(self.app), takes_self=True), init=False)
    """The ids that the log has assigned to classes. The caller refreshes them after it has read
    events, and before it makes the records."""
    former: FormerClasses = field(factory=lambda: FormerClasses([], []), init=False)
    """The cluster's descriptions of classes that this App may lack. The caller refreshes them if an
    event cannot be exported."""

    def __call__(self, event: RawEvent) -> Record | None:
        if event.message_id == POST:
            return None
        try:
            return self._record(event)
        except _ClassMissing:
            position = position_text(event.position)
            raise OperatorError(
                f"Event {position} is message {event.message_id} (version "
                f"{event.version}) of actor type {event.actor_type}, which App {self.app.name!r} "
                "lacks here: start the exporter with the cluster's code. If a release or a rollback "
                "has removed that class or version, first export its events with the code that "
                f"emitted them. Only if that code is lost, use --after {position}: the sink then "
                "never gets this event."
            ) from None
        except _WrongValue as error:
            position = position_text(event.position)
            raise OperatorError(
                f"Event {position} cannot be given to --format, because {error}. To export all such "
                "events, declare the field in the exporter's code so that the value fits. Or leave "
                f"this one out with --after {position}."
            ) from error
        except Exception as error:
            position = position_text(event.position)
            raise OperatorError(
                f"Event {position} cannot be exported: {describe_error(error)}. Fix the code, or "
                f"leave the event out with --after {position}."
            ) from error

    def _emitter_of(self, event: RawEvent) -> tuple[str, Key]:
        """Return the class name and the key of the actor that has emitted an event."""
        if self.ids.has_actor_type(event.actor_type):
            actor = self.ids.app.actor_types[event.actor_type]
            return actor.cls.__name__, decode_key(actor.key, event.key)
        # A former class describes only the events before its `until_index` in the log.
        for former in self.former.actors:
            if former.id == event.actor_type and event.position[0] < former.until_index:
                return former.name, decode_key(KEY_TYPES[former.key_type], event.key)
        raise _ClassMissing

    def _can_read(self, id: int, version: int) -> bool:
        """Return whether the App has the event's class, either in this version or in one to which
        this version can be converted."""
        app = self.ids.app
        if not self.ids.has_message(id):
            return False
        is_current = version == app.versions.get(id, 0)
        return is_current or not message_versions(app.messages[id]).refusal(version)

    def _as_stored(self, event: RawEvent) -> tuple[str, bytes]:
        """Return the name and the JSON of an event that the App cannot read."""
        if self.format is None:  # A format needs an instance of the class.
            for former in self.former.events:
                is_same = former.id == event.message_id and former.version == event.version
                if is_same and event.position[0] < former.until_index:
                    with suppress(*NEEDS_CLASS):
                        return former.name, encode_json(decode_untyped(event.body), is_untyped=True)
        raise _ClassMissing

    def _fields_json(self, id: int, version: int, body: bytes) -> bytes:
        """Return an event's fields as JSON, in the current version and under their current names.
        The event is decoded into its class only if it cannot be read without."""
        app = self.ids.app
        if version != app.versions.get(id, 0):
            body = app.lift(id, version, body)  # Convert it to the current version.
        try:
            plain = decode_untyped(body)
            if renamer := renamer_for(app.messages[id]):
                plain = renamer.renamed(plain, all_names)
            return encode_json(plain, is_untyped=True, is_finite=is_surely_finite(body))
        except NEEDS_CLASS:
            cls = app.messages[id]
            return encode_for_clients(as_declared(app.decode(id, body), cls), cls)

    def _record(self, event: RawEvent) -> Record | None:
        """Make the record of an event, or return None if the user's format leaves it out.

        The record's `value` comes from one of three places: the stored body, if the App cannot read
        the event; the body converted to the App's current version, if there is no format; or the
        format.
        """
        position, time_ns, actor_type, _, id, version, body, audience = event
        app = self.ids.app
        payload = None
        actor, key = self._emitter_of(event)
        if not self._can_read(id, version):
            name, value = self._as_stored(event)
        elif self.format is None:
            name = app.messages[id].__name__
            value = self._fields_json(id, version, body)
        else:
            name = app.messages[id].__name__
            try:
                message = as_declared(app.decode(id, body, version), app.messages[id])
            except msgspec.ValidationError as error:
                raise _WrongValue(f"{name} holds a wrong value: {error}") from error
            client_position = position_in(self.ids.cluster_id, position)
            formatted = self.format(
                Event(client_position, time_ns, actor_type, key, message, id, body, version)
            )
            if formatted is None or formatted is SKIP:
                return None
            # The line needs JSON, but a broker gets bytes and strings as the format made them.
            value = encode_part(formatted, app.messages[id])
            if isinstance(formatted, bytes):
                payload = formatted
            elif isinstance(formatted, str):
                payload = formatted.encode()
            else:
                payload = value
        callers = decode_audience(audience)
        line = _encode_line(
            {
                "position": position_text(position),
                "time_ns": time_ns,
                "actor": actor,
                "key": key,
                "message": name,
                "fields": msgspec.Raw(value),
                **({"to": callers} if audience else {}),
            }
        )
        payload = line if payload is None else payload
        return Record(position, time_ns, actor, key, name, value, line, payload, callers)


@frozen
class PostRecords:
    """Makes records of the posts from the cluster `sender` to the cluster `to`."""

    sender: str
    to: str

    def __call__(self, event: RawEvent) -> Record | None:
        if event.message_id != POST or (post := decode_post(event.body)).to != self.to:
            return None
        head = {"position": position_text(event.position), "time_ns": event.time_ns}
        key = _readable_key(post.command)
        line = _encode_line(head | {"sender": self.sender, "post": post, "key": key})
        return Record(event.position, event.time_ns, "posts", "", self.to, line, line, line)


def _readable_key(command: EncodedCommand) -> Key | None:
    try:
        return decode_key(KEY_TYPES[command.key_type], command.key)
    except ValueError:  # The post is being returned for its malformed key.
        return None


class _Incoming(msgspec.Struct, forbid_unknown_fields=True):
    """A message of a source, as JSON. Its key and its fields stay undecoded until `message` has
    named the class that gives their types."""

    message: str = ""
    key: msgspec.Raw = msgspec.Raw(b"null")
    fields: msgspec.Raw = msgspec.Raw(b"{}")
    sender: str = ""
    post: Post | None = None
    version: int | None = None
    # The other fields of an exported event.
    position: str = ""
    time_ns: int = 0
    actor: str = ""
    to: msgspec.Raw = msgspec.Raw(b"null")


POST_START = re.compile(rb'{"position":"[0-9.]+","time_ns":[0-9]+,"sender":"[^"]+","post":')
"""Matches the start of a post as `PostRecords` writes it. A post bypasses the user's format."""
_decode_incoming = msgspec.json.Decoder(_Incoming).decode
_decode_fields = msgspec.json.Decoder(dict[str, Any]).decode

Parse = Callable[[bytes], tuple[Key | None, object] | Skip | None]
"""A user's own format: a function that turns a message into the key and the command that it stands
for. The key is None if the command calls a function, which has no actor."""
NOT_HANDLED = (
    "the --format function has returned None: give it a branch for this message, or return SKIP, "
    "from leftfold.streams, to leave it out"
)


class Content(NamedTuple):
    """What a message holds, as the last fields of an `ImportMessage`. `unreadable` is the reason if
    it cannot be read. All fields are empty for a message that the format has skipped."""

    command: EncodedCommand | None = None
    post: Post | None = None
    sender: str = ""
    unreadable: str = ""


@define
class MessageReader:
    """Reads the messages of a source. It never raises: an unreadable message becomes a dead
    letter."""

    app: App
    parse: Parse | None = None
    _routes: dict[str, list[Route]] = field(factory=dict[str, list[Route]], init=False)
    _renamed: dict[str, list[Route]] = field(factory=dict[str, list[Route]], init=False)
    """The routes by former name, which the messages in a stream may still use."""
    _read_plain: ReadPlain = field(init=False)

    def __attrs_post_init__(self) -> None:
        for route in self.app.commands.values():
            self._routes.setdefault(route.message.__name__, []).append(route)
            for name in message_names(route.message)[1:]:  # The first name is the current one.
                self._renamed.setdefault(name, []).append(route)
        unique = [routes[0] for routes in self._routes.values() if len(routes) == 1]
        self._read_plain = plain_reader([] if self.parse else unique)

    @property
    def names(self) -> list[str]:
        """The names of the app's commands."""
        return [*self._routes]

    def route_named(self, name: str) -> Route:
        """Return the route of the command with this name, or former name. Raises ValueError."""
        routes = self._routes.get(name) or self._renamed.get(name, [])
        if len(routes) != 1:
            raise ValueError(
                f'"message" is {name!r}, and has to name one of {", ".join(self.names)}'
            )
        return routes[0]

    def plain(self, data: bytes, bytes_max: int) -> EncodedCommand | None:
        """Read a message of the usual kind quickly (plain_commands.py), and return its command.
        Return None if the caller has to call this reader itself instead."""
        # The size check is cheap but safe: no scalar takes four times as many bytes in a command as
        # in JSON.
        return self._read_plain(data) if 4 * len(data) < bytes_max else None

    def __call__(self, data: bytes, bytes_max: int = MESSAGE_BYTES_MAX) -> Content:
        data = data.removeprefix(codecs.BOM_UTF8)
        try:
            if self.parse is None or POST_START.match(data):
                content = self._content_of_json(data)
            elif (parsed := self.parse(data)) is SKIP:
                return Content()
            elif parsed is None:
                return Content(unreadable=NOT_HANDLED)
            else:
                content = self._content_of_command(*parsed)
            command = content.command
            # Encode the whole content to measure it only if it is a post, or close to the limit.
            is_small = command and len(command.key) + len(command.body) < bytes_max
            if not is_small and len(encode_body(content)) > bytes_max + POST_ENVELOPE_BYTES:
                raise ValueError(f"a command has at most {bytes_max} bytes: split it")
        except RecursionError:
            return Content(
                unreadable=f"it has more than {sys.getrecursionlimit()} levels of nesting"
            )
        except Exception as error:  # noqa: BLE001 (a validator or a user's format may raise anything)
            return Content(unreadable=shortened(with_digit_limit(describe_error(error))))
        return content

    def _content_of_json(self, data: bytes) -> Content:
        """Read a message in one of the JSON forms at the top of this file."""
        incoming = _decode_incoming(data)
        if incoming.post is not None:
            return Content(post=incoming.post, sender=incoming.sender)
        route = self.route_named(incoming.message)
        cls: Any = route.message
        key_type: Any = None if route.actor.is_keyless else route.actor.key
        # The fields are needed twice: as JSON to build the command from, and as a dict to check
        # their names.
        fields_json = incoming.fields
        fields = _decode_fields(fields_json)
        if incoming.version not in (None, route.versions.current):
            fields_json = encode_json(route.versions.lift(incoming.version or 0, fields))
            fields = _decode_fields(fields_json)
        # A misspelled field must not be dropped silently. If no value is a list or an object,
        # comparing the names is enough, which spares most messages the recursive search.
        is_flat = NESTING.isdisjoint(map(type, fields.values()))
        has_only_known_fields = is_flat and fields.keys() <= _field_names(cls)
        if not has_only_known_fields and (unknown := unknown_argument(fields, cls)):
            path = "".join(f".{step.label}" for step in unknown.path)
            raise ValueError(f"{incoming.message}{path} has no field {unknown.name}")
        try:
            key = msgspec.json.decode(incoming.key, type=key_type)
        except msgspec.ValidationError as error:
            raise ValueError(f'"key": {error}') from None
        return self._content_of_command(key, built_from_json(fields_json, cls), fields)

    def _content_of_command(
        self, key: Key | None, command: object, given: Container[str] | None = None
    ) -> Content:
        """Encode a command for the actor with this key. `given` names the fields that the message
        has spelled out, if that is known."""
        route = self.app.route_for(type(command))
        key_type = route.actor.key
        if route.actor.is_keyless and key not in (None, NO_KEY):
            raise ValueError(f"{route.message.__name__} is a function, and takes no key")
        encoded = EncodedCommand(
            cast(Any, key_type.__name__),
            NO_KEY if route.actor.is_keyless else encode_key(key_type, cast(Key, key)),
            route.message_id,
            route.versions.current,
            with_omissions_marked(command, encode_body(command), given),
        )
        return Content(by_name(encoded, route.message))


@cache
def _field_names(cls: type) -> frozenset[str]:
    return frozenset(attrs.fields_dict(cls))
