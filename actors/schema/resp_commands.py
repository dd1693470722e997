"""The commands that an App offers to Redis clients.

    app = App(actors=[OrderBook], resp={"ORDER.NEW": Place, "ORDER.DEPTH": DepthOf})

`ORDER.NEW sym side price quantity` becomes the message Place("side", price, quantity) for the actor
"sym". The first argument is the actor's key. The others are the message's fields, in order;
trailing fields with defaults are optional. All rules are checked when the App is created.

The gateway parses the arguments of each request: an integer, a number, or 0 and 1 for a bool, with
Redis's errors for anything else. Strings are UTF-8.
"""

from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

import attrs
from attrs import frozen

from ..errors import DefinitionError
from ..message import message_id
from .routes import Route

Value = Literal["text", "bytes", "integer", "real", "boolean"]

NAME_BYTES_MAX = 32
FIELDS_MAX = 16
FIELD_BYTES_MAX = 64
KINDS: dict[object, Value] = {
    str: "text",
    bytes: "bytes",
    int: "integer",
    float: "real",
    bool: "boolean",
}


@frozen
class RespCommand:
    """One command for Redis clients."""

    name: str
    route: Route
    key: Value
    # The names and kinds of the arguments after the key, in order.
    fields: tuple[tuple[str, Value], ...]
    # How many of them are required.
    required: int

    @property
    def reads(self) -> bool:
        """Whether the command is a query."""
        return self.route.method.kind == "query"


def resp_commands_of(
    messages: Mapping[str, type], route_for: Callable[[type], Route]
) -> dict[str, RespCommand]:
    """Return the RESP commands of an App, by upper-case name."""
    commands: dict[str, RespCommand] = {}
    for written, message in messages.items():
        command = _resp_command(written, message, route_for)
        if command.name in commands:
            raise DefinitionError(f"resp={written!r}: there are two of that name")
        commands[command.name] = command
    return commands


def _resp_command(written: str, message: type, route_for: Callable[[type], Route]) -> RespCommand:
    where = f"resp={written!r}"
    name = written.upper()
    is_one_word = name.isascii() and name.isprintable() and " " not in name
    if not is_one_word or not 0 < len(name) <= NAME_BYTES_MAX:
        raise DefinitionError(
            f"{where}: a name is one word of 1 to {NAME_BYTES_MAX} ASCII characters"
        )
    try:
        route = route_for(message)
    except (TypeError, AttributeError) as error:
        raise DefinitionError(f"{where}: {error}") from error
    if route.method.kind == "on_timer" or route.method.internal:
        raise DefinitionError(f"{where}: clients may not send {message.__qualname__}")
    if message_id(message) is None:  # The gateway does not know the ids that a log assigns.
        raise DefinitionError(
            f"{where}: {message.__qualname__} needs a fixed id for Redis clients; "
            "give it an unused one, as in `@command(id=1)`"
        )
    hints = get_type_hints(message)
    fields: list[tuple[str, Value]] = []
    required = 0
    for field in attrs.fields(message):
        kind = _kind(hints[field.name])
        if kind is None or len(field.name.encode()) > FIELD_BYTES_MAX:
            if field.default is not attrs.NOTHING:
                break  # This field and those after it keep their defaults.
            raise DefinitionError(
                f"{where}: {message.__qualname__}.{field.name} cannot be one argument; "
                "use str, bytes, int, float, bool or an Enum, or give it a default"
            )
        fields.append((field.name, kind))
        if field.default is attrs.NOTHING:
            required += 1
    if len(fields) > FIELDS_MAX:
        raise DefinitionError(f"{where}: a command has at most {FIELDS_MAX} arguments and a key")
    return RespCommand(name, route, KINDS[route.actor.key], tuple(fields), required)


def _kind(hint: Any) -> Value | None:
    """Return the kind of Redis argument that a type takes, or None if it has no single kind."""
    if hint in KINDS:
        return KINDS[hint]
    origin, parts = get_origin(hint), get_args(hint)
    if origin in (Union, UnionType):
        kinds: set[Value | None] = {_kind(part) for part in parts if part is not NoneType}
        return kinds.pop() if len(kinds) == 1 else None
    if origin is Literal:
        return _common(parts)
    if isinstance(hint, type) and issubclass(hint, Enum):
        return _common([member.value for member in hint])
    return None


def _common(values: Iterable[object]) -> Value | None:
    kinds: set[Value | None] = {KINDS.get(type(value)) for value in values}
    return kinds.pop() if len(kinds) == 1 else None
