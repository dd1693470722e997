"""Finds the stored fields whose values an upcaster has changed.

If a release has both an upcaster and a migration, `former(actor).price` would return the price from
before the upcaster, perhaps in another unit. So the build is refused if a migration asks for such a
field. That rule holds for every app from cluster version 10 on, so both judges apply it.
"""

from collections.abc import Iterator
from contextlib import suppress

from ... import _native
from ...codec.integers import decode_any, encode
from ...schema.field_compatibility import Schema, names_of
from ...versions import Fields


class RewrittenFields:
    """The comparison of stored fields with the upcasters' results, for one actor class."""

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
    """Return whether two values would be stored alike."""
    if first.__class__ is second.__class__ and first == second:
        return True
    first, second = as_stored(first), as_stored(second)
    return first == second or encode(first) == encode(second)  # NaN does not equal itself.


def as_stored(value: object) -> object:
    """Return the plain form in which a value would be stored, or None if it cannot be stored."""
    with suppress(TypeError, ValueError, OverflowError, RecursionError):
        # Encode it inside a list, where a member of a union gets its tag.
        return decode_any(_native.with_sorted_sets(encode, [value]))[0]
    return None
