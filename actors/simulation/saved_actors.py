"""Converts an actor to a block of text and back, for a test that cannot spell out its objects.

The text is the actor's version and its serialized graph, compressed and in base64. A snapshot holds the
same bytes, so the objects keep their serials, and later releases can still read the text.
"""

import struct
from base64 import b64decode, encodebytes
from compression import zstd

from ..schema.routes import ActorType

VERSION = struct.Struct("<I")


def saved_text(actor_type: ActorType, instance: object) -> str:
    """Write an actor as lines of text."""
    body = VERSION.pack(actor_type.versions.current) + actor_type.graph_codec.write(instance)
    return encodebytes(zstd.compress(body)).decode()


def read_saved(actor_type: ActorType, text: str) -> object:
    """Read an actor from the result of `saved_text`, and run its upcasters if it is older."""
    try:
        body = zstd.decompress(b64decode(text))
        (version,) = VERSION.unpack_from(body)
    except ValueError, zstd.ZstdError, struct.error:
        raise ValueError(
            f"this saved {actor_type.name} is incomplete: copy the test from the console again"
        ) from None
    return actor_type.graph_codec.read(body[VERSION.size :], version)
