"""The JSON of replies and events, for HTTP clients and for the consumers of exports.

Those readers may have been written for any build, so a renamed field appears under each of its
names.

A *box* is a message class whose only field, `value`, carries a value that is no message itself.
Clients get only that value.
"""

import msgspec

from .former_names import all_names, renamer_for
from .json_values import encode_json, to_plain
from .records import may_hold_open_records

SCALARS = frozenset((type(None), bool, int, float, str))
"""The classes that have no fields to rename or to hide."""


def encode_part(value: object, message: type | None, *, is_finite: bool = False) -> bytes:
    """Return the JSON of a value that was made from a message of the class `message`. A record
    shows only its fields, and none of its other attributes."""
    if message is not None and may_hold_open_records(message):
        return msgspec.json.encode(to_plain(value))
    return encode_json(value, is_finite=is_finite)


def encode_for_clients(value: object, message: type | None, *, is_finite: bool = False) -> bytes:
    """Return the JSON of a message of the class `message`, or of its value if that class is a box.
    For `is_finite`, see `encode_json`."""
    if type(value) in SCALARS:
        return encode_json(value, is_untyped=True, is_finite=is_finite)
    if message is None or (renamer := renamer_for(message)) is None:
        return encode_part(value, message, is_finite=is_finite)
    if "__boxed__" in vars(message):
        plain = renamer.renamed({"value": to_plain(value)}, all_names)["value"]
    else:
        plain = renamer.renamed(to_plain(value), all_names)
    return msgspec.json.encode(plain)
