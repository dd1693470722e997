"""How the instances of one actor type are encoded in a snapshot.

An `ActorCodec` knows the version of the type, how to decode its states, older versions included,
and which of its fields may be large. One is made for each snapshot that is written or read.
"""

from functools import cached_property
from typing import Any

from attrs import define

from .. import _native
from ..codec.message_codec import row_codec
from ..schema.routes import ActorType
from . import large_fields


@define(eq=False, slots=False)
class ActorCodec:
    """Encoding and decoding for one actor type."""

    actor: ActorType
    heir: ActorType | None = None
    """In a release, this type's class in the new build, which is going to read what is written."""

    @property
    def version(self) -> int:
        """The version under which states are written."""
        return self.actor.version

    def decode(self, version: int, payload: bytes | memoryview) -> list[Any]:
        """Decode several states. Those of an older version are upcast to the current one."""
        return self.actor.decode_states(version, payload)

    def decode_flat(self, payload: bytes | memoryview) -> list[Any] | None:
        """Decode states of the current version in C. Returns None unless all values are plain."""
        return self._row_codec and self._row_codec.decode_all(payload)

    @cached_property
    def _row_codec(self) -> _native.MessageCodec | None:
        return row_codec(self.actor.cls)

    @cached_property
    def splittable_fields(self) -> tuple[large_fields.LargeField, ...]:
        """The fields that are written piece by piece if they are large."""
        fields = large_fields.splittable_fields(self.actor.cls)
        if self.heir is None or self.heir.version != self.version:  # An upcaster gets all parts.
            return fields
        # If the heir has a hook, or another type in a field, it has to get that field whole.
        paths = {field.path for field in large_fields.splittable_fields(self.heir.cls)}
        return tuple(field for field in fields if field.path in paths)

    def large(self, instance: Any) -> list[tuple[large_fields.LargeField, large_fields.Container]]:
        """Return the large dicts and lists of this actor. An actor that is serialized as a graph
        has none, since it is written in one piece."""
        if self.actor.graph_codec.is_needed(instance):
            return []
        candidates = [(field, field.container(instance)) for field in self.splittable_fields]
        return [(field, container) for field, container in candidates if container is not None]
