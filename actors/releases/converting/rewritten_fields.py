"""Finds the stored values that an upcaster has changed, for which `former` must not be asked.

That rule holds for every app from cluster version 10 on, so both judges apply it.
"""

from collections.abc import Iterator
from contextlib import suppress

from ... import _native
from ...codec.integers import decode_any, encode
from ...schema.field_compatibility import Schema, names_of
from ...versions import Fields


class RewrittenFields:
    """Follows the upcasters of one actor class."""

    def __init__(self, new_class: Schema) -> None:
        fields = map(names_of, new_class["fields"])
        self._new_names = {name: names for names in fields for name in names}

    def of(self, stored: Fields, results: list[Fields]) -> Iterator[str]:
        """Yield the stored fields that any upcaster has returned with another value."""
        for name, value in stored.items():
            names = self._new_names.get(name, [name])
            returned = (result[each] for result in results for each in names if each in result)
            if not all(is_same(value, other) for other in returned):
                yield name


def is_same(first: object, second: object) -> bool:
    """Whether two values would be stored alike."""
    if first.__class__ is second.__class__ and first == second:
        return True
    first, second = as_stored(first), as_stored(second)
    return first == second or encode(first) == encode(second)  # NaN does not equal itself.


def as_stored(value: object) -> object:
    """The plain form of what an upcaster has returned; None if it has none."""
    with suppress(TypeError, ValueError, OverflowError, RecursionError):
        # In a list, a member of a union gets its tag.
        return decode_any(_native.with_sorted_sets(encode, [value]))[0]
    return None
