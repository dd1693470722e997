"""Reads an actor's key as an operator types it: bare, or as the JSON that `leftfold state` prints.

Only queries and tools use this, so nothing here is replicated.
"""

from contextlib import suppress
from enum import EnumType
from typing import Any, cast

import msgspec

from ...codec.json_input import decode_exactly, from_plain
from ...fields.text_keys import Key, TextKey, text_key_of, text_of_key
from ...schema.routes import ActorType


def unquoted(text: str) -> str:
    """The string that this JSON stands for. Any other text is returned as it is."""
    if text.startswith('"'):
        with suppress(ValueError):
            return msgspec.json.decode(text, type=str)
    return text


def key_from_text(actor: ActorType, text: str) -> Key:
    """The key, in the form that `encode_key` takes. Raises ValueError."""
    text = unquoted(text)
    if text_key := text_key_of(actor.cls):
        return _one_spelling(text_key, text)
    return bytes.fromhex(text) if actor.key is bytes else actor.key(text)


def _one_spelling(kind: TextKey, text: str) -> str:
    """Return the canonical text of a key. A tuple may be typed with any spacing, and an enum by its
    name."""
    try:
        plain = text if isinstance(kind.hint, EnumType) else decode_exactly(text)
        (key,) = from_plain([plain], cast(Any, list)[kind.hint], is_typed=True)
    except (msgspec.DecodeError, RecursionError) as error:
        problem = str(error).partition(" - at `$")[0]
        raise ValueError(f"the key must be a {kind.name}: {problem}") from None
    return text_of_key(key)
