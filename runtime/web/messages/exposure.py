"""The messages that one build offers to browsers. policy.py says who may use them.

Guarantees: a reply or an event reaches a page as this build declares it, whatever else the handler's
value held. It has neither the text of an internal exception nor the audience of a private event.

An `Exposure` lists the messages by name and by id. It also converts what the cluster sends: to JSON
for HTTP clients (`json_of`), and to MessagePack for pages (`current`, `declared`, `event_frame`). A
*boxed* class only wraps a plain value in its one field. *Computed fields* are the properties that
pydantic adds to a model's output.
"""

import re
from contextlib import suppress
from functools import lru_cache
from itertools import product
from typing import Any

import msgspec
from attrs import define, field

from ....actors import _native
from ....actors.app import App
from ....actors.codec.client_json import encode_for_clients
from ....actors.codec.extensions import ordinary
from ....actors.codec.field_types import scalar_class
from ....actors.codec.integers import decode_any, encode_only_fields, encode_sorted, output_form
from ....actors.codec.json_input import type_info
from ....actors.codec.message_codec import codec_for
from ....actors.codec.records import CLASSES_MAX, holds_any, holds_models, may_hold_open_records
from ....actors.fields.constraints import all_members
from ....actors.message import is_boxed
from ....actors.protocol.rejection import details_in, without_details
from ....actors.protocol.slot_layout import EVENT, SlotType, Status
from ....actors.replies.rejections import boxes_of, read_fields
from ....actors.schema.declared_values import as_declared
from ....actors.schema.routes import Route
from ....actors.system_messages.web_requests import Outcome
from ...protocol.client_frames import EventFrame
from .aliases import has_aliases, with_aliases
from .computed_fields import add_computed, computing_classes
from .web_schema import web_schema

INTERNAL_ERROR = b"the application failed; the server's log has the details"
EXCEPTION = re.compile(rb"(\w+): ")
QUARANTINE = re.compile(rb" is quarantined: A1\d\d ")
"""Matches the part of a TargetQuarantined's reason that precedes the exception which caused it."""
VALIDATION_ERRORS = (b"ValidationError", b"DecodeError", b"ValueError")
"""The exceptions that say what is wrong with a request. Any other from a validator is the app's bug."""


class Unreadable(Exception):
    """This build cannot decode a reply or an event. Probably a newer one wrote it."""


class DeclaredOutcome(Outcome):
    """A successful outcome that a page may see as it is."""

    __slots__ = ()


def _current_names(schema: dict[str, Any]) -> dict[tuple[str, str], tuple[str, str]]:
    """Map each pair of names that an actor and a message have ever had to their current names."""
    current: dict[tuple[str, str], tuple[str, str]] = {}
    for message in schema["messages"].values():
        # "was" has the former names. A method has one "actor", and an event lists its emitters.
        message_names = [message["name"], *message.get("was", ())]
        for actor in filter(None, [message.get("actor"), *message.get("emitted", ())]):
            actor_names = [actor, *schema["actors"][actor].get("was", ())]
            for names in product(actor_names, message_names):
                current[names] = actor, message["name"]
    return current


@lru_cache(CLASSES_MAX)
def _has_no_floats(message: type | None) -> bool:
    """Return whether a message cannot hold a float. Each null in its JSON is then a None, which
    spares `encode_json` a search."""
    if message is not None and holds_any(message):
        return False
    return all(scalar_class(member.info) is not float for member in all_members(type_info(message)))


@lru_cache(CLASSES_MAX)
def _differs_for_pages(message: type) -> bool:
    """Tell whether a message may have computed fields, or leftfold's own extensions of
    MessagePack, which pages do not read."""
    return holds_models(message) or holds_any(message) or bool(computing_classes(message))


@lru_cache(CLASSES_MAX)
def _codec_for_pages(message: type) -> _native.MessageCodec | None:
    """Return the codec in C of a message, if pages read the bytes that it writes."""
    return None if _differs_for_pages(message) else codec_for(message)


@define(eq=False)
class Exposure:
    """The commands, queries and events that one build exposes. Creating it raises OperatorError if
    the app exposes nothing."""

    app: App
    schema: bytes = field(init=False)
    commands: dict[int, Route] = field(factory=dict[int, Route], init=False)
    queries: dict[int, Route] = field(factory=dict[int, Route], init=False)
    routes: dict[tuple[str, str], Route] = field(factory=dict[tuple[str, str], Route], init=False)
    """Commands and queries by the names of actor and message."""
    events: dict[tuple[str, str], tuple[int, int]] = field(
        factory=dict[tuple[str, str], tuple[int, int]], init=False
    )
    """Actor type and message id, by their names."""
    actors: frozenset[str] = field(init=False)
    """The current and former names of the exposed actors."""
    _current_names: dict[tuple[str, str], tuple[str, str]] = field(init=False)

    def __attrs_post_init__(self) -> None:
        schema = web_schema(self.app, for_script=True)
        self.schema = msgspec.json.encode(schema)
        for number, message in schema["messages"].items():
            id, name = int(number), message["name"]
            if message.get("kind") == "command":
                self.routes[message["actor"], name] = self.commands[id] = self.app.commands[id]
            elif message.get("kind") == "query":
                self.routes[message["actor"], name] = self.queries[id] = self.app.queries[id]
            for actor in message.get("emitted", ()):
                self.events[actor, name] = schema["actors"][actor]["id"], id
        self._current_names = _current_names(schema)
        self.actors = frozenset(actor for actor, _ in self._current_names)

    def current_names(self, actor: str, message: str) -> tuple[str, str]:
        """The key in `routes` or `events`, for a client that may use names from before a rename."""
        names = actor, message
        if names in self.routes or names in self.events:
            return names
        return self._current_names.get(names, names)

    def name_of(self, id: int) -> str:
        """The name of a message, for an error."""
        cls = self.app.messages.get(id)
        return f"{id}" if cls is None else cls.__name__

    def decode(self, id: int, version: int, body: bytes) -> Any:
        """A reply or an event. Raises Unreadable."""
        try:
            value = self.app.decode(id, body, version)
            return as_declared(value, self.app.messages[id]) if id else value
        except Exception as error:  # An upcaster or a validator may raise anything.
            raise Unreadable(self.name_of(id)) from error

    def json_of(self, id: int, version: int, body: bytes) -> bytes:
        """A reply or an event for HTTP clients. Raises Unreadable."""
        value, message = self.decode(id, version, body), self.app.messages.get(id)
        try:
            text = encode_for_clients(value, message, is_finite=_has_no_floats(message))
            if message is None or not (has_aliases(message) or computing_classes(message)):
                return text
            plain = msgspec.json.decode(text)
            if computing_classes(message):
                add_computed(value, plain, by_alias=True)
            return msgspec.json.encode(with_aliases(plain, message))
        except Exception as error:  # A hook or a default may have left any value in a field.
            raise Unreadable(self.name_of(id)) from error

    def json_of_rejection(self, name: str, fields: dict[str, Any]) -> dict[str, msgspec.Raw]:
        """The fields that `rejection` has returned, for HTTP clients."""
        boxes = boxes_of(self.app.web_rejections[name]) if fields else {}
        return {
            field: msgspec.Raw(encode_for_clients(value, boxes[field]))
            for field, value in fields.items()
        }

    def current(self, id: int, version: int, body: bytes) -> bytes:
        """Return a body as this build declares it. It gains the defaults of the fields that it
        lacked, and loses the extra fields of a subclass, an actor or a dict. Id 0 is None. Raises
        Unreadable.

        There are three routes. C re-encodes a body of the current version, if it can. Otherwise
        Python decodes and encodes it. If pages need another form (`_differs_for_pages`), that
        result is converted to plain values, gets its computed fields, and is encoded once more.
        """
        if id == 0:
            return body
        if id in self.app.messages and version == self.app.versions.get(id, 0):
            codec = _codec_for_pages(self.app.messages[id])
            if codec:
                message = codec.decode(body)
                if message is not None and (declared := codec.encode_declared(message)):
                    return declared
        value, cls = self.decode(id, version, body), self.app.messages[id]
        encode = encode_only_fields if may_hold_open_records(cls) else encode_sorted
        try:
            message = cls(value) if is_boxed(cls) else value
            body = encode(message, output_form)
            if not _differs_for_pages(cls):
                return body
            plain = ordinary(decode_any(body))
            if computing_classes(cls):
                add_computed(message, plain, by_alias=False)
            return encode(plain, output_form)
        except Exception as error:  # A hook or a default may have left any value in a field.
            raise Unreadable(self.name_of(id)) from error

    def declared(self, outcome: Outcome) -> Outcome:
        """Return an outcome as this build declares it. A failure, or an outcome that cannot be
        decoded, is returned as it is."""
        id = outcome.message_id
        if not outcome.status:
            with suppress(Unreadable):
                body = self.current(id, outcome.version, outcome.body)
                return DeclaredOutcome(outcome.status, id, self.app.versions.get(id, 0), body)
        return outcome

    def rejection(self, status: int, body: bytes) -> tuple[str, dict[str, Any]] | None:
        """The name and the declared fields of a subclass of `Rejected`."""
        details = details_in(body) if status == Status.REJECTED else None
        if details is None or is_internal(status, without_details(body)):
            return None
        # Use the first of the rejection's class names that the app exposes. Without one, clients
        # get only a name, and no fields.
        name = next((name for name in details.names if name in self.app.web_rejections), None)
        if name is None:
            return details.names[0], {}
        cls = self.app.web_rejections[name]
        values, fields = read_fields(cls, details), dict[str, Any]()
        for field_name, box in boxes_of(cls).items():
            # The field may be missing, or may not fit.
            with suppress(KeyError, TypeError, AttributeError):
                fields[field_name] = as_declared(values[field_name], box)
        return name, fields

    def event_frame(self, event: EventFrame) -> bytes:
        """An event as pages get it. Raises Unreadable."""
        id, key = event.message_id, event.key
        body = self.current(id, event.version, event.body)
        head = EVENT.size + len(key) + len(body), SlotType.EVENT, id, *event.position
        version = self.app.versions.get(id, 0)
        return EVENT.pack(*head, event.actor_type, len(key), version, event.time_ns) + key + body


def is_internal(status: int, text: bytes) -> bool:
    """Whether the reason of a failure may hold the text of one of the app's exceptions."""
    if status == Status.BAD_REQUEST:
        raised = EXCEPTION.match(text)
        return raised is not None and raised[1] not in VALIDATION_ERRORS
    if status == Status.REJECTED:
        return QUARANTINE.search(text) is not None
    return status in (Status.FAILED, Status.QUARANTINED)
