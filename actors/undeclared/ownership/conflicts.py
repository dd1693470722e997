"""Words the errors for the conflicts that conflict_search.c finds.

A *conflict* is a state that a snapshot could not restore, such as one object in two actors. The
errors go into replies, so their texts are replicated state: changing one needs a new rule.
"""

from enum import IntEnum
from typing import Any

from ...protocol.failure import WrongValue
from ...protocol.plain_text import shown

Found = tuple[Any, str | None]
"""The location of an object: the actor, as its class or as (its type, its key), and the field."""
Conflict = IntEnum(
    "Conflict", "TWO_ACTORS TWO_TYPES PAST_HOOK SHARED_DICT REHASHED CHANGED_CONSTANT", start=0
)


def error_for(number: int, culprit: object, first: Found, second: Found) -> WrongValue:
    """Make the error with which a conflict fails its command. `number` is a `Conflict`, and
    `culprit` is the object that was found in the locations `first` and `second`."""
    error = WrongValue(_text(Conflict(number), culprit, first, second))
    error.fields = frozenset(field for _, field in (first, second) if type(field) is str)
    return error


def _text(conflict: Conflict, culprit: object, first: Found, second: Found) -> str:
    kind = culprit.__class__.__name__
    if conflict is Conflict.CHANGED_CONSTANT:
        _, attribute = first
        name = f"the attribute {attribute}" if type(attribute) is str else "an attribute"
        return (
            f"the command has set {name} of an object that is stored without its attributes, such as "
            "one at the top of a module or a subclass of str: keep what changes in an actor"
        )
    one, other = _location(first), _location(second)
    holders = (
        f"{one} holds one {kind} twice" if one == other else f"{one} and {other} hold one {kind}"
    )
    match conflict:
        case Conflict.TWO_ACTORS:
            return (
                f"{holders}, and two actors cannot share an object: give the second a "
                "copy.deepcopy of it or its id, or remove it from the first"
            )
        case Conflict.TWO_TYPES:
            return (
                f"{holders}, in places whose declared types differ: give both the same type, or "
                "store a copy"
            )
        case Conflict.PAST_HOOK:
            return (
                f"{holders}, and a change through one place would skip the `__post_init__` or the "
                "validator of the other: keep it in one place and its key in the other, or store a copy"
            )
        case Conflict.SHARED_DICT:
            return f"{other} holds a {kind} whose __dict__ is stored elsewhere too: store a copy of that"
        case _:
            return (
                f"{other} holds a {kind} whose hash has changed while it is a key or in a set, or that "
                "now equals another there, so it would not be found again: take it out before you change it"
            )


def _location(found: Found) -> str:
    actor, field = found
    if isinstance(actor, type):
        return f"{actor.__qualname__}.{field}"
    actor_type, key = actor
    return f"{actor_type.name} {shown(actor_type.decode_key(key))}.{field}"
