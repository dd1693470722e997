"""Takes the actors of one type back to an older version, with the inverses of their upcasters.

An upcaster has to declare what it drops, but an inverse does not. Instead, its result is upcast
again and compared with the stored actor. If the inverse turns 1,050 cents into 10 euros, upcasting
gives 1,000 cents, and the difference is reported. That *round trip* finds every value that the
older build would lose, round or misread.
"""

import decimal
from collections.abc import Iterator
from typing import Any

from attrs import frozen

from ...codec.former_names import renamer_for
from ...codec.integers import decode_any, encode
from ...errors import UpcastFailed
from ...schema.field_compatibility import names_of
from ...schema.routes import ActorType
from ...undeclared.converting.differences import Attribute, Difference, differences
from ...versions import Fields, Versions
from .class_change import ClassChange
from .declarations import IRREVERSIBLE, Problem
from .inventory import Harm
from .load_check import Examples
from .way_back import RestoredFields


@frozen(eq=False)
class ActorInverse:
    """The three steps that take one actor back. Each method says which build's modules must be
    loaded while it runs."""

    newer: ActorType
    older: ActorType
    change: ClassChange
    restored: RestoredFields
    """The fields that the inverses of migrations have refilled, by the actor's key."""

    def invert(self, instance: object) -> Any:
        """Run the inverses, with the newer build loaded. Raises UpcastFailed."""
        if self._is_graph(instance):
            return self.newer.graph_codec.invert(instance, self.older.graph_codec)
        stored = decode_any(encode(instance))
        return lowered(stored, self.newer.versions, self.older.versions, self.change)

    def load(self, key: bytes, instance: object, inverted: Any) -> object:
        """Make the older build's actor from the result of `invert`, with that build loaded."""
        restored = self.restored.get(key, {})
        if self._is_graph(instance):
            return self.older.graph_codec.take_back(
                instance, self.newer.graph_codec, inverted, restored
            )[0]
        fields = inverted | {name: decode_any(body) for name, body in restored.items()}
        return self.older.decode(encode(fields))

    def losses(self, instance: object, converted: object) -> Examples:
        """Make the round trip, with the newer build loaded, and return what does not survive it."""
        try:
            again = self._upcast(converted)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 (an upcaster or a hook may raise anything)
            return failed_round_trip(self.newer.name, error)
        if self.newer.encode(again) == self.newer.encode(instance):
            return {}
        return dict(problems_of(differences(instance, again, self.newer.graph_codec.shapes)))

    def _is_graph(self, instance: object) -> bool:
        """Tell whether an actor is converted as a graph of objects, and not as plain fields."""
        graph_codec = self.newer.graph_codec
        is_for_all = (
            graph_codec.takes_all_of(self.older.version) or self.older.graph_codec.is_always
        )
        return is_for_all or graph_codec.is_needed(instance)

    def _upcast(self, converted: object) -> object:
        newer, older = self.newer, self.older
        if self._is_graph(converted) or older.graph_codec.is_needed(converted):
            return newer.graph_codec.take_over(converted, older.graph_codec)[0]
        return newer.decode(encode(lifted(converted, older.version, newer.versions)))


def lowered(stored: Fields, newer: Versions, older: Versions, change: ClassChange) -> Fields:
    """Run the inverses on plain fields, and give renamed fields their older names. Raise
    UpcastFailed if an inverse fails, or invents a field."""
    given = {*stored}
    fields = decode_any(encode(newer.lower(older.current, stored)))
    known = {name for field in change.root.new.body["fields"] for name in names_of(field)}
    invented = fields.keys() - known - given - newer.fields
    for name in invented:
        raise UpcastFailed(
            f"an inverse in {newer.name} writes {name!r}, which version {older.current} lacks"
        )
    if renamer := renamer_for(newer.cls):
        fields = renamer.renamed(fields, change.names_in_new_build)
    return fields


def lifted(value: object, version: int, versions: Versions) -> Fields:
    """Upcast an object of an older version to the plain fields of the current one."""
    fields = decode_any(encode(value))
    # Replicas convert in different orders, so a change to the `decimal` context must not reach the
    # next object.
    with decimal.localcontext():
        for step in range(version, versions.current):
            fields = versions.lift_once(step, fields)
    return fields


def problems_of(found: dict[Attribute, Difference]) -> Iterator[tuple[Problem, str]]:
    """Yield a problem for each attribute that a round trip changes, with an example."""
    for (owner, name), (stored, returned) in found.items():
        yield Problem(owner, name, IRREVERSIBLE, Harm.DROPPED), f"{stored} would become {returned}"


def failed_round_trip(owner: str, error: Exception) -> Examples:
    """Describe a round trip that has raised, after which any value may be lost."""
    problem = Problem(owner, "", IRREVERSIBLE, Harm.DROPPED)
    return {problem: f"upcasting it again fails ({str(error).removesuffix('.')})"}
