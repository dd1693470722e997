"""Plans a lookup once for each form: its order, and the names of its conditions.

Which indexes can serve a lookup, and how well, depends on its values only if one of them has another
type than its field. So a plan is made from the names alone, by the code in lookups.py that also plans
single lookups, and it declines any such value. What is left for each call is to encode the values,
and to count the candidates. Results, errors and limits are the same with and without a plan.
reader.c runs most plans; `applied_to` serves the lookups that it declines.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from attrs import frozen

from .. import _native
from .criteria import IN, Condition, Order, comparable
from .domains import Domain
from .index_paths import RANGES_MAX, Path, Range
from .indexes import KEY, DeclaredIndex, IndexedField
from .keys import KeyOrder
from .sortable import END, PRESENT, prefix_end

COLLECTIONS = frozenset({list, tuple, set, frozenset})
"""What `__in` may be given. Anything else may be an iterator, which can be read only once."""


class Unplannable(Exception):
    """The form, or one of the values, needs the general code."""


class Candidates(NamedTuple):
    """The paths that may serve a lookup."""

    direct: Path | None
    """It is the best whatever the counts are. The others are then empty."""
    ordered: Sequence[Path] = ()
    """Those that have the order, or its beginning."""
    narrowed: Sequence[Path] = ()
    """Those that a condition has shaped."""


class Term(NamedTuple):
    """A condition without its value."""

    name: str
    field: str
    operator: str
    domain: Domain | None


@frozen
class Outline:
    """A path without its ranges."""

    name: str
    path: Path
    fixed: tuple[tuple[IndexedField, Term], ...]
    limits: tuple[tuple[IndexedField, Term], ...]
    """The ranges on the field after the fixed ones."""
    on_keys: tuple[Term, ...]
    """The ranges of keys, if all fields are fixed. Only reader.c applies them."""

    def filled(self, filters: dict[str, Any]) -> Path:
        """What `path_of` returns for these values. Raises Unplannable."""
        path = self.path
        prefixes: list[tuple[bytes, ...]] = [()]
        for field, (name, _, operator, _) in self.fixed:
            if operator:
                points = sorted({_encoded(field, value) for value in filters[name]})
                prefixes = [(*prefix, point) for prefix in prefixes for point in points]
            else:
                point = (_encoded(field, filters[name]),)
                prefixes = [prefix + point for prefix in prefixes]
        low, high = (b"", END) if path.declared.fields else (PRESENT, END)
        for field, (name, _, operator, _) in self.limits:
            bound = _encoded(field, filters[name])
            if operator in ("gt", "lte"):
                bound = prefix_end(bound)
            if operator in ("gt", "gte"):
                low = max(low, bound)
            else:
                low, high = max(low, PRESENT), min(high, bound)
        ranges = list[Range]()
        is_complete = 0 < path.fixed_count == len(path.declared.fields)
        for prefix in prefixes if low < high else ():
            base = b"".join(prefix)
            ranges.append(
                Range(prefix, base + low, prefix_end(base) if is_complete else base + high)
            )
        return Path(
            path.keys,
            path.declared,
            path.index,
            ranges,
            path.fixed_count,
            path.is_narrowed,
            path.is_exact,
        )


def outline_of(
    keys: KeyOrder, name: str, declared: DeclaredIndex, index: _native.Index, terms: Sequence[Term]
) -> Outline:
    """Raises Unplannable for combinations that are rare, and whose paths depend on the values."""
    fixed = list[tuple[IndexedField, Term]]()
    limits = list[tuple[IndexedField, Term]]()
    for field in declared.fields:
        own = [(field, term) for term in terms if term.field == field.name]
        if not any(term.operator in ("", IN) for _, term in own):
            limits = own if declared.is_ordered else []
            break
        fixed += own
        if len(own) > 1 or sum(term.operator == IN for _, term in fixed) > 1:
            raise Unplannable
    on_keys = [term for term in terms if term.field == KEY and len(fixed) == len(declared.fields)]
    used = len(fixed) + len(limits) + len(on_keys)
    path = Path(keys, declared, index, [], len(fixed), used > 0, used == len(terms))
    return Outline(name, path, tuple(fixed), tuple(limits), tuple(on_keys))


def _encoded(field: IndexedField, value: Any) -> bytes:
    if type(value) is field.kind:
        try:
            return field.encode(value)
        except TypeError:  # NaN, or a datetime without a time zone.
            raise Unplannable from None
    if (constant := field.constants.get(id(value))) is None:
        raise Unplannable
    return constant


@frozen
class Plan:
    """How the lookups of one form are served."""

    terms: tuple[Term, ...]
    order: Order
    outlines: tuple[Outline, ...]
    """The candidates. If there is a direct one, it is the only one."""
    is_direct: bool
    ordered: tuple[int, ...]
    """Positions in `outlines`, and so is `narrowed`."""
    narrowed: tuple[int, ...]
    reader: _native.Reader | None = None

    @classmethod
    def of(
        cls, terms: Sequence[Term], order: Order, chosen: Candidates, outlines: Sequence[Outline]
    ) -> "Plan":
        """`chosen` has the paths of some of the outlines."""
        paths = [chosen.direct] if chosen.direct else [*chosen.ordered, *chosen.narrowed]
        used = [outline for outline in outlines if any(outline.path is path for path in paths)]
        at = {id(outline.path): position for position, outline in enumerate(used)}
        ordered = tuple(at[id(path)] for path in chosen.ordered)
        narrowed = tuple(at[id(path)] for path in chosen.narrowed)
        return cls(tuple(terms), order, tuple(used), bool(chosen.direct), ordered, narrowed)

    def applied_to(self, filters: dict[str, Any]) -> tuple[list[Condition], Candidates] | None:
        """The conditions and the paths for these values, or None if one is unusual."""
        conditions = list[Condition]()
        for name, field, operator, domain in self.terms:
            value = filters[name]
            if field == KEY:
                return None
            if operator == IN:
                # With more values than that, `path_of` uses fewer fields of an index.
                if type(value) not in COLLECTIONS or len(value) > RANGES_MAX:
                    return None
                value = tuple(map(comparable, value))
                if domain:
                    for choice in value:
                        domain.check(choice)
            elif operator and value is None:
                return None
            elif domain and not operator and type(value) not in domain.classes:
                domain.check(value)
            conditions.append(Condition(field, operator, value))
        try:
            paths = [outline.filled(filters) for outline in self.outlines]
        except Unplannable:
            return None
        if self.is_direct:
            return conditions, Candidates(paths[0])
        ordered = narrowed = [*map(paths.__getitem__, self.narrowed)]
        if self.ordered != self.narrowed:
            ordered = [*map(paths.__getitem__, self.ordered)]
        return conditions, Candidates(None, ordered, narrowed)
