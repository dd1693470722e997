"""The JSON of replies and events, for HTTP clients and for the consumers of exports.

These may have been written for any build, so a renamed field appears under each of its names.
"""

import msgspec

from .former_names import all_names, renamer_for
from .json_values import encode_json, to_plain


def encode_for_clients(value: object, message: type | None) -> bytes:
    """The JSON of a message of this class, or of the value that this box carries."""
    if message is None or (renamer := renamer_for(message)) is None:
        return encode_json(value)
    if "__boxed__" in vars(message):
        plain = renamer.renamed({"value": to_plain(value)}, all_names)["value"]
    else:
        plain = renamer.renamed(to_plain(value), all_names)
    return msgspec.json.encode(plain)
