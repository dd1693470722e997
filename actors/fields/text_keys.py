"""Supports actors whose keys are tuples, or members of an enum of strings.

Such a key is a string everywhere but in Python: an enum's value, or a tuple's items as compact JSON,
such as `["EURUSD",3]`. So the log, the protocols and the tools need no further type of key.
"""

from collections.abc import Callable
from datetime import date
from enum import Enum
from typing import Any, get_args, get_origin
from uuid import UUID

import attrs
import msgspec
from msgspec import inspect

from ..codec.containers import is_named_tuple
from ..codec.field_types import scalar_class
from ..codec.unions import expanded
from ..errors import DefinitionError
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY

Key = str | int | bytes | UUID
PARTS = (str, int, UUID, date)


def text_of_key(key: Any) -> Any:
    """Return the string for a tuple or an enum's member. Any other key is returned as it is."""
    if isinstance(key, Enum):
        return key.value if type(key.value) is str else key
    return msgspec.json.encode(key).decode() if isinstance(key, tuple) else key


@attrs.frozen
class TextKey:
    """The type of one actor class's keys."""

    hint: Any
    _parse: Callable[[Any], Any] = attrs.field(init=False, eq=False, repr=False)

    @_parse.default  # pyright: ignore[reportFunctionMemberAccess, reportUntypedFunctionDecorator]
    def _parser(self) -> Callable[[Any], Any]:
        is_enum = hasattr(self.hint, "__members__")
        return self.hint if is_enum else msgspec.json.Decoder(self.hint).decode

    @property
    def name(self) -> str:
        """The name of the key's type, as the actor class declares it."""
        return str(self.hint) if get_origin(self.hint) else self.hint.__qualname__

    @property
    def plain_parts(self) -> tuple[type, ...]:
        """The classes of a tuple's parts, if all instances of exactly those classes make valid
        keys. Otherwise it is empty."""
        parts = get_args(self.hint) if get_origin(self.hint) is tuple else ()
        return parts if all(part in PARTS for part in parts) else ()

    def decode(self, text: str) -> Any:
        """Parse the string of a key. Raises ValueError unless it is the key's one canonical
        spelling."""
        try:
            key = self._parse(text)
        except ValueError:
            problem = wordings.KEY_MALFORMED.text(RUNNING_ENTRY.rules, kind=self.name, key=text)
            raise ValueError(problem) from None
        if (spelled := text_of_key(key)) != text:
            raise ValueError(f"the key {text} must be written {spelled}")
        return key

    def from_bytes(self, encoded: bytes) -> Any:
        """Parse a key as it is stored. An actor's `key` calls this at each read."""
        is_tuple = self._parse is not self.hint  # An enum is its own parser.
        if is_tuple:
            try:
                key = self._parse(encoded)
                if msgspec.json.encode(key) == encoded:  # It has the canonical spelling.
                    return key
            except ValueError:
                pass  # `decode` says what is wrong.
        return self.decode(encoded.decode())

    def text(self, key: Any) -> str:
        """Return the string for a key, which may already be that string. Raises TypeError for a key
        of another type."""
        text = text_of_key(key)
        try:
            self.decode(text if isinstance(text, str) else repr(text))
        except ValueError as error:
            raise TypeError(str(error)) from None
        return text


def text_key_for(hint: Any, actor: str) -> TextKey | None:
    """Return the `TextKey` for a tuple or an enum, or None for any other hint."""
    if isinstance(hint, type) and issubclass(hint, Enum):
        if not all(type(member.value) is str for member in hint):
            raise DefinitionError(f"{actor}: an enum as a key needs strings as its values")
        return TextKey(hint)
    if get_origin(hint) is not tuple and not is_named_tuple(hint):
        return None
    info = expanded(inspect.type_info(hint))
    parts = map(expanded, info.item_types if isinstance(info, inspect.TupleType) else [info])
    choices = inspect.EnumType | inspect.LiteralType
    if not all(scalar_class(part) in PARTS or isinstance(part, choices) for part in parts):
        raise DefinitionError(
            f"{actor}: a tuple as a key has a fixed length, and holds str, int, UUID, date or enums"
        )
    return TextKey(hint)


def text_key_of(actor: object) -> TextKey | None:
    """Return the `TextKey` of an actor class whose keys are tuples or enums, and otherwise None."""
    key = getattr(actor, "__key_type__", None)
    return key if isinstance(key, TextKey) else None


def key_as_sent(message: type, key: Any) -> Any:
    """Convert a key for this class of messages to what a client sends: a tuple or an enum's member
    becomes its string."""
    # In a message that was generated from a method, `__method__` begins with the actor's class.
    if text_key := text_key_of(getattr(message, "__method__", [None])[0]):
        return text_key.text(key)
    return text_of_key(key) if isinstance(key, Enum) and isinstance(key, str) else key
