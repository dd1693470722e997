"""Plans a lookup (`find` or `count`) once for each *form*: its order, and the names of its
conditions.

A plan lists the candidate *paths*, each the part of one index that holds all actors which may match
(index_paths.py).

A plan is made from the names alone, by the code in lookups.py that also chooses a path for a single
lookup. That is possible because the candidates are the same for all values, as long as each value
has its field's type. A plan therefore declines a value of another type. What is left for each call
is to encode the values, and to count the actors of the candidates. Results, errors and limits are
the same with and without a plan.

A plan's *reader* (reader.c) runs it. If the order mixes ascending and descending fields, the reader
only computes the ranges, and Python reads them (`Plan.direct_path`). Any other lookup that the
reader declines goes to the general code in lookups.py, which chooses a path from the values.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from attrs import frozen

from .. import _native
from .criteria import CONTAINS, IN, Order
from .domains import Domain
from .index_paths import Path, Range
from .indexes import KEY, DeclaredIndex
from .keys import KeyOrder


class Unplannable(Exception):
    """The form needs the general code."""


class Candidates(NamedTuple):
    """The paths that may serve a lookup."""

    direct: Path | None
    """The path that is best whatever the counts are. The other fields are then empty."""
    ordered: Sequence[Path] = ()
    """The paths that have the order, or its beginning."""
    narrowed: Sequence[Path] = ()
    """The paths that a condition has shaped."""


class Term(NamedTuple):
    """A condition without its value. `price__lt=100` has the name "price__lt", the field "price"
    and the operator "lt". The domain has the values that the field can equal (domains.py)."""

    name: str
    field: str
    operator: str
    domain: Domain | None


@frozen
class Outline:
    """A path without its ranges."""

    name: str
    path: Path
    fixed: tuple[Term, ...]
    """The conditions that give the exact values of the index's leading fields."""
    limits: tuple[Term, ...]
    """The range conditions on the field after the fixed ones."""
    on_keys: tuple[Term, ...]
    """The ranges of keys, if all fields are fixed."""


def outline_of(
    keys: KeyOrder, name: str, declared: DeclaredIndex, index: _native.Index, terms: Sequence[Term]
) -> Outline:
    """Return the outline of a path through an index. Raises Unplannable for combinations that are
    rare, and whose paths depend on the values."""
    # Go through the index's fields in order. A field is *fixed* if a condition gives its exact
    # values. The first field that is not fixed may still be limited to a range, and later ones are
    # of no use. Conditions on the key help only if all fields are fixed.
    fixed = list[Term]()
    limits = list[Term]()
    for field in declared.fields:
        field_terms = [term for term in terms if field.serves(term.field, term.operator)]
        if not any(term.operator in ("", IN, CONTAINS) for term in field_terms):
            limits = field_terms if declared.is_ordered else []
            break
        fixed += field_terms
        # A plan allows one condition on each fixed field, and only one `__in` among them all.
        if len(field_terms) > 1 or sum(term.operator == IN for term in fixed) > 1:
            raise Unplannable
    on_keys = [term for term in terms if term.field == KEY and len(fixed) == len(declared.fields)]
    used = len(fixed) + len(limits) + len(on_keys)
    # The path is narrowed if it uses any condition, and exact if it uses all of them.
    path = Path(keys, declared, index, [], len(fixed), used > 0, used == len(terms))
    return Outline(name, path, tuple(fixed), tuple(limits), tuple(on_keys))


@frozen
class Plan:
    """How the lookups of one form are served."""

    terms: tuple[Term, ...]
    order: Order
    outlines: tuple[Outline, ...]
    """The candidate paths. If there is a direct one, it is the only one."""
    is_direct: bool
    ordered: tuple[int, ...]
    """This field and `narrowed` hold positions in `outlines`."""
    narrowed: tuple[int, ...]
    reader: _native.Reader | None = None

    @classmethod
    def of(
        cls, terms: Sequence[Term], order: Order, chosen: Candidates, outlines: Sequence[Outline]
    ) -> Plan:
        """Make a plan from the chosen paths, each of which belongs to one of the outlines."""
        paths = [chosen.direct] if chosen.direct else [*chosen.ordered, *chosen.narrowed]
        used = [outline for outline in outlines if any(outline.path is path for path in paths)]
        at = {id(outline.path): position for position, outline in enumerate(used)}
        ordered = tuple(at[id(path)] for path in chosen.ordered)
        narrowed = tuple(at[id(path)] for path in chosen.narrowed)
        return cls(tuple(terms), order, tuple(used), bool(chosen.direct), ordered, narrowed)

    def direct_path(self, filters: dict[str, Any]) -> Path | None:
        """Return the direct path, with the ranges for these values. Returns None if the reader
        declines a value, or unless the fields after the fixed ones are exactly the order's."""
        if not self.is_direct or self.reader is None:
            return None
        path = self.outlines[0].path
        if path.declared.names[path.fixed_count :] != self.order.fields:
            return None
        if not path.has_whole(self.order, may_mix=True):
            return None
        bounds = self.reader.ranges(filters)
        if bounds is None:
            return None
        # `bounds` has three items for each range: the joined encodings of its fixed fields, its
        # start and its end. `Range.fixed` usually has an item for each field. One item is enough
        # here, since a walk in this order joins all of them anyway.
        ranges = [
            Range((bounds[at],), bounds[at + 1], bounds[at + 2]) for at in range(0, len(bounds), 3)
        ]
        return Path(
            path.keys,
            path.declared,
            path.index,
            ranges,
            path.fixed_count,
            path.is_narrowed,
            path.is_exact,
        )
