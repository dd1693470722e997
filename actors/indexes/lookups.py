"""`all`, `find` and `count` of plain actors: which index serves a lookup, and how far it may scan.

The result of `find` is defined without indexes (criteria.py). An index only affects how many actors
are examined. The choice depends on counts alone, so that all replicas reach the limit alike.
Quarantined actors are never found, since replicas may disagree about them.

A *path* is the part of one index that holds all actors which may match (index_paths.py). A lookup
either reads a path that is already in the wanted order, or sorts the actors of the smallest path.
A path is:

- *narrowed* if a condition has excluded a part of the index;
- *exact* if all of its actors match, so that none has to be tested;
- *ordered* if the index sorts by at least the first of the lookup's `order_by` fields. It has the
  *whole order* if it leaves no ties to be sorted;
- *direct* if it is the best path whatever the counts are, so that no other has to be counted.

Lookups of the same *form*, which differ only in their values, share a cached `Plan` (plans.py). It
lists the candidate paths, and usually has a *reader*, which runs the plan in C. The *general code*
is the Python in this file. `find` takes the first of these routes that accepts the lookup:

1. The plan's reader. This is the usual route. A form without a plan tries `_by_former_shortcut`
   instead, which matters only for replaying cluster versions 7 to 9.
2. The plan's direct path, whose ranges C computes and Python reads. This serves orders that mix
   ascending and descending fields.
3. `_planned`, which chooses a path for this lookup alone, from its values. It uses no `Plan`.
   Cluster versions up to 6 run `_unplanned` instead.

`count` likewise tries the reader first, and then chooses a path for the one lookup.

The sections of `Lookup` follow those steps: "Arguments" parses a call into a `Search`
(criteria.py), "Choosing a path" finds the candidates, "Reading" fetches the actors, and "The limit"
warns about a long scan, or words its error. `filters` are a call's keyword arguments, such as
`{"cents__gte": 5}`. Each becomes a `Condition`, whose operator is the empty string for equality.
`Exhausted` says that a read has examined as many actors as it may.

A *cluster version* fixes the `rules` by which entries are applied, so that an old log replays as
it first ran. Every flag of `rules` that this file reads is true in the newest version. To follow
today's behavior, take them as true, and likewise `is_planned` and `is_paged`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import Any, cast

import attrs
from attrs import define

from .. import _native
from ..checks.notices.limit_warnings import near_limit
from ..codec.records import field_names
from ..errors import ContextMisuse, LimitExceeded
from ..fields.text_keys import text_of_key
from ..machine.replay_only.former_shortcuts import FormerShortcuts
from ..machine_state.state import State
from ..protocol.rules import Rules
from ..schema.routes import ActorType
from .advice import advice_for
from .criteria import (
    AMONG,
    CONTAINS,
    IN,
    OPERATORS,
    STARTS_WITH,
    Condition,
    Cursor,
    Order,
    Search,
    check_has_order,
    comparable,
    incomparable,
    matcher,
)
from .domains import Domain
from .index_paths import Exhausted, Path, Range, path_of, smallest_of
from .indexes import KEY, DeclaredIndex, kept
from .keys import KeyOrder, order_of, rank_of_parts
from .plans import Candidates, Outline, Plan, Term, Unplannable, outline_of
from .readers import reader_for
from .scans import SCANS

SCAN_MAX = 100_000
"""The most actors that one lookup may examine. Changing it needs a new rule."""
FEW = 256
"""Up to this many actors with one value are sorted instead of scanning the `order_by` index."""
COUNT_MAX = 1 << 62
"""The scan limit for lookups that have none, such as an invariant's."""
FORMS_MAX = 256
"""The most plans that are remembered for a class. Clients may choose a query's order."""
COUNTED = object()
"""A `count` has no `order_by`, so its form begins with this marker instead."""
KEY_CONDITIONS = {
    f"{KEY}__{suffix}" if suffix else KEY: suffix for suffix in (*OPERATORS, IN, STARTS_WITH)
}
"""The operator of each filter on the key, by the filter's name, such as "gt" for `key__gt`."""

OrderBy = str | Sequence[str] | None
Form = tuple[Any, ...]
"""What a lookup is without its values: its `order_by`, and then the names of its conditions."""


PathThrough = Callable[[str], Path]
"""Returns a lookup's path through the index of this name."""


@define
class Lookup:
    """The lookups of one actor type in the running transaction."""

    actor: ActorType
    state: State
    indexes: dict[str, _native.Index]
    scan_max: int
    rules: Rules
    is_planned: bool = attrs.field(init=False)
    """Whether the cluster version has `count`, `__in` and a choice of index by counts
    (`Rules.lookups_planned`)."""
    is_paged: bool = attrs.field(init=False)
    """Whether it also has conditions on keys, and an index for each prefix of a compound one
    (`Rules.lookups_paged`). Paging itself, with `limit` and `after`, works in every version."""
    _declared: dict[str, DeclaredIndex] = attrs.field(init=False)
    _keys: KeyOrder = attrs.field(init=False)
    _by_key: Order = attrs.field(init=False)
    """The order of a lookup without `order_by`."""
    _fields: frozenset[str] = attrs.field(init=False)
    _misread: frozenset[str] = attrs.field(init=False)
    """The fields whose names are mistaken for conditions: a field `x__gt` for a condition on `x`.
    It is empty from cluster version 10 on."""
    _plans: dict[Form | None, Plan | None] = attrs.field(factory=dict, init=False)
    """The plan of each form, or None for a form that the general code serves."""
    _own_indexes: dict[str, _native.Index] = attrs.field(init=False)
    """The real indexes, for reader.c. The subclass in tracked_lookups.py replaces `indexes` by
    wrappers that record what is read."""
    _read_ranges: list[Any] | None = attrs.field(default=None, init=False)
    """A list to which reader.c adds the ranges that it reads, or None if they are not recorded."""

    def __attrs_post_init__(self) -> None:
        self.is_planned, self.is_paged = self.rules.lookups_planned, self.rules.lookups_paged
        self._declared, self._keys = kept(self.actor, self.rules), order_of(self.actor, self.rules)
        # Order by no field, and then by ascending key. A tuple key is ranked part by part.
        self._by_key = Order((), (False,), text_of_key if self._keys.parts is None else _tuple_rank)
        self._own_indexes = self.indexes
        self._fields = frozenset(field_names(self.actor.cls))
        suspects = () if self.rules.fields_before_operators else self._fields
        self._misread = frozenset(filter(self._is_operator, suspects))

    def all(self) -> list[Any]:
        """All actors, in creation order."""
        return self._all(Search([], self._by_key, None, None))

    def _all(self, search: Search) -> list[Any]:
        instances = self.state.actors[self.actor.id]
        if len(instances) > self.scan_max:
            raise self._too_many(search)
        self._note_examined(len(instances), search)
        return self._in_service(list(instances))

    def _in_service(self, keys: list[bytes]) -> list[Any]:
        """Return the actors with these keys, except the quarantined ones."""
        if quarantined := self.state.quarantined:
            keys = [key for key in keys if (self.actor.id, key) not in quarantined]
        return _native.reach_actors(self.actor.cls, keys)

    def find(
        self, filters: dict[str, Any], order_by: OrderBy, limit: int | None, after: Any
    ) -> list[Any]:
        """See `Actor.find`. The file's opening lists the routes that a lookup can take."""
        is_single_order = order_by is None or type(order_by) is str
        form = (order_by, *filters) if is_single_order else _form_of(order_by, filters)
        plan = self._plans.get(form) or self._plan(form)
        # Route 1. `outcome` is (the actors, how many were examined). It is None if there is no
        # reader, if the cursor is invalid, or if the reader or the shortcut declines the lookup.
        outcome = None
        if plan is None:
            if after is None:
                outcome = self._by_former_shortcut(form, filters, limit)
        elif after is None:
            if plan.reader:
                outcome = plan.reader.find(filters, limit, None)
        else:
            cursor = self._valid_cursor(plan.order, order_by, after)
            if cursor and plan.reader:
                outcome = plan.reader.find(filters, limit, cursor)
        if outcome:
            found, examined = outcome
            # Parse the arguments only if `_note_examined` may have something to report.
            if examined > self.scan_max // 2 or examined >= SCANS.examined_min:
                search = Search(self._conditions(filters), self.order(order_by), limit, None)
                self._note_examined(examined, search)
            return found
        # Routes 2 and 3. A mistake in the arguments is reported from here on.
        conditions = self._conditions(filters)
        order = plan.order if plan else self.order(order_by)
        if limit is not None and limit < 0:
            raise ContextMisuse("find: the limit is 0 or more")
        search = Search(conditions, order, limit, self._cursor(order, order_by, after))
        try:
            if plan and self.is_paged and (path := plan.direct_path(filters)):
                return self._in_order(path, search, self.scan_max)
            return self._planned(search) if self.is_planned else self._unplanned(search)
        except Exhausted:
            raise self._too_many(search) from None

    def count(self, filters: dict[str, Any]) -> int:
        """See `Actor.count`."""
        if not self.is_planned:
            raise AttributeError("count needs cluster version 7: upgrade all replicas")
        if not filters:
            # Count all actors of the type, less the quarantined ones.
            return len(self.state.actors[self.actor.id]) - sum(
                id == self.actor.id and key in self.state.actors[id]
                for id, key in self.state.quarantined
            )
        form = (COUNTED, *filters)
        plan = self._plans.get(form) or self._plan(form)
        outcome = plan.reader.count(filters) if plan and plan.reader else None
        if outcome:
            count, examined = outcome
            if examined > self.scan_max // 2 or examined >= SCANS.examined_min:
                search = Search(self._conditions(filters), self._by_key, None, None)
                self._note_examined(examined, search)
            return count
        conditions = self._conditions(filters)
        candidates = self._candidates_for_count(conditions, self._path_through(conditions))
        if candidates.direct:
            return candidates.direct.count(len(self.state.actors[self.actor.id]))
        search = Search(conditions, self._by_key, None, None)
        try:
            if (keys := _listed_keys(conditions)) is not None:
                return len(self._by_listed_keys(keys, search))
            return len(self._read(candidates, search))
        except Exhausted:
            raise self._too_many(search) from None

    def exact_path(self, filters: dict[str, Any]) -> Path | None:
        """Return the part of an index that holds exactly the matching actors, if there is one."""
        conditions = self._conditions(filters)
        paths = self._paths(conditions, self._by_key, self._path_through(conditions))
        return next((path for path in paths if path.is_exact), None)

    # Arguments

    def order(self, order_by: OrderBy) -> Order:
        """Parse a lookup's `order_by`. Ties are ordered by key, in the direction of the last
        field."""
        if order_by is None:
            return self._by_key
        is_several = self.is_planned and not isinstance(order_by, str)
        terms = cast(Sequence[str], order_by if is_several else [order_by or ""])
        fields, descending = list[str](), list[bool]()
        for term in terms:
            descending.append(term.startswith("-"))
            field = term.removeprefix("-")
            if field == "key":  # Keys are unique, so no later field could matter.
                return Order(tuple(fields), tuple(descending), self._by_key.rank_key)
            self._check_field(field)
            self._check_order(field)
            fields.append(field)
        if not fields:
            return self._by_key
        return Order(tuple(fields), (*descending, descending[-1]), self._by_key.rank_key)

    def _cursor(self, order: Order, order_by: OrderBy, after: Any) -> Cursor | None:
        """Parse `after`, which names the last actor of the previous page."""
        if after is None:
            return None
        if order.fields:
            field = ", ".join(order.fields)
            if not _is_sequence(after, len(order.fields) + 1):
                raise ContextMisuse(
                    f"find: `after` is ({field}, key) of the last actor of the page before"
                )
            for name, value in zip(order.fields, after, strict=False):
                check_has_order(name, value)
            return Cursor(after[:-1], after[-1])
        # The order is by key alone. With an `order_by`, `after` may still be a pair (value, key).
        # A tuple key is turned into its text first, so that it is not mistaken for that pair.
        if self.actor.has_text_keys:
            after = text_of_key(after)
        if order_by is not None and _is_sequence(after, 2):
            after = after[1]
        if type(after) in (tuple, list):
            raise ContextMisuse("find: without `order_by`, `after` is the last actor's key alone")
        return None if after is None else Cursor((), after)

    def _valid_cursor(self, order: Order, order_by: OrderBy, after: Any) -> Cursor | None:
        try:
            return self._cursor(order, order_by, after)
        except ContextMisuse, TypeError, ValueError:
            return None  # The general code decides which mistake it reports.

    def _conditions(self, filters: dict[str, Any]) -> list[Condition]:
        """Parse the filters, and raise for a value that its field can never equal."""
        conditions = list[Condition]()
        for name, value in filters.items():
            condition = self._condition(name, value)
            conditions.append(condition)
            domain = self._domain(condition.field, condition.operator)
            if condition.operator != IN:  # `_condition` has checked the members of an `__in`.
                self._check_members(domain, [value])
            if domain is not None and self.rules.values_unchanged:
                for choice in condition.choices or ():
                    domain.check(choice)
        return conditions

    @property
    def _scalar_fields(self) -> list[str]:
        """The fields that hold only scalars. `others` are a type's non-scalar alternatives."""
        return [name for name, domain in self.actor.domains.items() if not domain.others]

    def _domain(self, field: str, operator: str) -> Domain | None:
        """Return the *domain* of a condition: the values that its field can equal, or for
        `__contains`, the values that the field's items can equal."""
        domain = self.actor.domains.get(field)
        return domain.items if domain and operator == CONTAINS else domain

    def _condition(self, name: str, value: Any) -> Condition:
        """Parse one filter, such as `cents__gte=5`."""
        if name in self._fields and self.rules.fields_before_operators:
            return Condition(name, "", value)
        if name in KEY_CONDITIONS and self.is_paged:
            return self._key_condition(name, value)
        field, _, suffix = name.rpartition("__")
        if field and suffix == IN and self.is_planned and name not in self._fields:
            self._check_field(field)
            choices = tuple(_choices(name, value))
            self._check_members(self._domain(field, IN), choices)
            return Condition(field, IN, tuple(map(comparable, choices)))
        matches_a_part = suffix in (CONTAINS, STARTS_WITH) and self.rules.lookups_by_item
        is_known_operator = suffix in OPERATORS or matches_a_part
        if not field or not is_known_operator:
            field, suffix = name, ""  # The whole name is a field, which is tested for equality.
        self._check_field(field)
        if suffix and suffix in OPERATORS:
            self._check_order(field)
        if suffix and value is None:
            raise ContextMisuse(f"find: {name} needs a value other than None")
        if suffix == CONTAINS and field in self._scalar_fields:
            raise ContextMisuse(
                f"find: {name} looks for an item, and {field} is not a collection. To search a "
                "text, use __startswith, or keep its words in a frozenset with an index"
            )
        return Condition(field, suffix, value)

    def _check_members(self, domain: Domain | None, values: Iterable[object]) -> None:
        """Raise if a value is a member of another enum than the field's."""
        if domain is not None and domain.members and self.rules.mistaken_values_refused:
            for value in values:
                domain.check_members(value)

    def _check_order(self, field: str) -> None:
        """Raise if the field holds an enum whose own order differs from that of its values."""
        if (domain := self.actor.domains.get(field)) and self.rules.mistaken_values_refused:
            domain.check_order()

    def _is_operator(self, name: str) -> bool:
        """Return whether a name looks like a condition, as `x__gt` and `key` do."""
        field, _, suffix = name.rpartition("__")
        return (name in KEY_CONDITIONS and self.is_paged) or (bool(field) and suffix in OPERATORS)

    def _key_condition(self, name: str, value: Any) -> Condition:
        operator = KEY_CONDITIONS[name]
        try:
            keys = self._keys.select(operator, _choices(name, value) if operator == IN else value)
        except (TypeError, OverflowError) as error:
            raise incomparable(name, value, error) from None
        return Condition(KEY, AMONG, keys)

    def _check_field(self, name: str) -> None:
        if name not in self._fields:
            raise ContextMisuse(
                f"find: {self.actor.name} has no field {name}; write field=value, or "
                "field__gt, __gte, __lt or __lte"
                + (", or field__in=[...]" if self.is_planned else "")
                + (", or __contains or __startswith" if self.rules.lookups_by_item else "")
            )

    # Choosing a path

    def _plan(self, form: Form | None) -> Plan | None:
        """Return the cached plan of a form, or make it. Returns None if the form can have none."""
        if form not in self._plans:
            if len(self._plans) >= FORMS_MAX:
                self._plans.clear()
            plan = None
            # `form[0]` is the `order_by`, and the other items are the names of the filters.
            if form and self.is_planned and self._misread.isdisjoint(form[1:]):
                with suppress(Unplannable, ContextMisuse):  # The general code reports a mistake.
                    plan = self._make_plan(form[0], form[1:])
            self._plans[form] = plan
        return self._plans[form]

    def _make_plan(self, order_by: Any, names: Sequence[str]) -> Plan:
        """Choose the candidate paths for a form, with the same code as for a single lookup.

        A form has no values. So its conditions are only *terms*, and its paths are *outlines*,
        which lack ranges. The choosing code calls `path_through` for each index that it considers.
        That adds the index's outline to `outlines`, from which `Plan.of` takes the chosen ones.
        """
        terms = [*map(self._term, names)]
        outlines = list[Outline]()

        def path_through(name: str) -> Path:
            declared, index = self._declared[name], self.indexes[name]
            outlines.append(outline_of(self._keys, name, declared, index, terms))
            return outlines[-1].path

        # The empty tuple stands in for each condition's value.
        conditions = [Condition(term.field, term.operator, ()) for term in terms]
        is_count = order_by is COUNTED
        if is_count:
            order, chosen = self._by_key, self._candidates_for_count(conditions, path_through)
        else:
            order = self.order(order_by)
            chosen = self._candidates_for_find(conditions, order, path_through)
        plan = Plan.of(terms, order, chosen, outlines)
        reader = reader_for(
            plan,
            self._keys,
            self._own_indexes,
            self._read_ranges,
            few=FEW,
            scan_max=min(self.scan_max, COUNT_MAX),
            rules=self.rules,
            is_count=is_count,
        )
        return attrs.evolve(plan, reader=reader)

    def _term(self, name: str) -> Term:
        """Parse a filter's name, without its value. Raises Unplannable for `key=` and `key__in=`,
        which fetch their actors without an index."""
        if name not in KEY_CONDITIONS:
            field, operator, _ = self._condition(name, ())
            return Term(name, field, operator, self._domain(field, operator))
        if KEY_CONDITIONS[name] in ("", IN) or name in self._fields or not self.is_paged:
            raise Unplannable
        return Term(name, KEY, KEY_CONDITIONS[name], None)

    def _by_former_shortcut(
        self, form: Form | None, filters: dict[str, Any], limit: int | None
    ) -> tuple[list[Any], int] | None:
        """Serve a lookup as cluster versions 7 to 9 did. Returns the actors and how many were
        examined, or None if the lookup had no shortcut.

        Those versions served simple lookups by a shortcut, which read a field's name correctly
        where the general code misread it. So the shortcut is kept only for the `_misread` fields.
        """
        if not form or not self.is_planned or self._misread.isdisjoint(filters):
            return None
        if limit is None:
            limit = min(self.scan_max + 1, COUNT_MAX)
        elif type(limit) is not int or not 0 < limit <= self.scan_max:
            return None
        former = FormerShortcuts(
            self._declared, self.indexes, self._scalar_fields, self._conditions
        )
        keys = former.keys(filters, form[0], limit)
        if keys is None or len(keys) > self.scan_max:
            return None
        return _native.reach_actors(self.actor.cls, keys), len(keys)

    def _planned(self, search: Search) -> list[Any]:
        """Choose a path for this one lookup, without a cached plan, and read it."""
        conditions, order, _, _ = search
        if (keys := _listed_keys(conditions)) is not None:
            return self._by_listed_keys(keys, search)
        candidates = self._candidates_for_find(conditions, order, self._path_through(conditions))
        return self._read(candidates, search)

    def _candidates_for_find(
        self, conditions: list[Condition], order: Order, path_through: PathThrough
    ) -> Candidates:
        """Return the candidate paths of a `find`."""
        if tailored := self._tailored_path(conditions, order, path_through):
            return Candidates(tailored)
        return self._classify_paths(self._paths(conditions, order, path_through), order)

    def _candidates_for_count(
        self, conditions: list[Condition], path_through: PathThrough
    ) -> Candidates:
        """Return the candidate paths of a `count`. It needs no order, so any exact path is
        direct."""
        paths = list[Path]()
        for path in self._paths(conditions, self._by_key, path_through):
            if path.is_exact:
                return Candidates(path)
            paths.append(path)
        return self._classify_paths(paths, self._by_key)

    def _classify_paths(self, paths: Iterable[Path], order: Order) -> Candidates:
        """Classify paths as candidates. An exact path that is ordered is the direct one, and one
        with the whole order is preferred. Without a direct path, the result lists the ordered
        paths and the narrowed paths. A path may be in both lists."""
        ordered = list[Path]()
        narrowed = list[Path]()
        for path in paths:
            if path.is_exact and self._has_whole_order(path, order):
                return Candidates(path)
            if path.sorted_fields(order):
                ordered.append(path)
            if path.is_narrowed:
                narrowed.append(path)
        # Put the paths with the whole order first. An index with only a part of the order, or with
        # further fields, is slower, since all actors that tie have to be read and sorted.
        ordered.sort(key=lambda path: not self._has_whole_order(path, order))
        exact = next((path for path in ordered if path.is_exact), None)
        return Candidates(exact) if exact else Candidates(None, ordered, narrowed)

    def _read(self, candidates: Candidates, search: Search) -> list[Any]:
        """Read an index that has the order, or else sort the smallest set of candidates.

        Without a direct path, there are two rivals, either of which may be None. `in_order` is the
        smallest ordered path: reading it can stop once the page is full. `narrowest` is the
        smallest narrowed path: all of its actors have to be read and sorted.

        1. Read `in_order` if `narrowest` is missing, is over the limit, or is no smaller.
        2. If `narrowest` is large and only a page is wanted, try `in_order`, but give up after as
           many actors as `narrowest` has.
        3. Sort `narrowest`, or the whole class if there is no such path.
        """
        direct, ordered, narrowed = candidates
        if direct:
            return self._in_order(direct, search, self.scan_max)
        narrowest_size, narrowest = self._smallest(narrowed)
        ordered_size, in_order = self._smallest(ordered)
        is_over_limit = narrowest_size > self.scan_max
        if in_order and (narrowest is None or is_over_limit or ordered_size <= narrowest_size):
            return self._in_order(in_order, search, self.scan_max)
        if in_order and narrowest_size > FEW and search.limit is not None:
            # If the matches are dense, the page fills sooner than all of them could be sorted.
            try:
                return self._in_order(in_order, search, narrowest_size)
            except Exhausted:
                pass
        if narrowest and is_over_limit:
            raise Exhausted
        return self._by_sorting(narrowest, search)

    def _tailored_path(
        self, conditions: list[Condition], order: Order, path_through: PathThrough
    ) -> Path | None:
        """Return the path that `_classify_paths` would choose, if a compound index has exactly the
        fields of the search, or else None. This only saves time: each prefix of a compound index is
        an index too, and `_paths` would make a path through each of them."""
        fields = {*[test.field for test in conditions], *order.fields}
        for name, declared in reversed(self._declared.items()):
            if len(declared.names) == len(fields) > 1 and fields.issuperset(declared.names):
                try:
                    path = path_through(name)
                except TypeError, ValueError, ContextMisuse:
                    return None  # `_paths` decides which wrong value is reported.
                if path.is_exact and path.is_usable(order) and self._has_whole_order(path, order):
                    return path
        return None

    def _unplanned(self, search: Search) -> list[Any]:
        """Serve a lookup as cluster versions up to 6 did. The results are the same as from
        `_planned`. But the index is chosen by fixed preferences, so a different set of lookups
        fails at the scan limit.

        The preferences are:

        1. Without `order_by`, read the index of an equality, and of a unique field if possible.
        2. Read the index of `order_by`, unless that equality leaves only a few actors.
        3. Sort the actors that the equality or a range leaves, or else the whole class.
        """
        conditions = search.conditions
        order_field = "".join(search.order.fields)  # These versions order by one field at most.
        declared = {
            name: index for name, index in self._declared.items() if index.collection_at is None
        }

        def is_ordered(name: str) -> bool:
            return name in declared and declared[name].is_ordered

        def is_few(test: Condition) -> bool:
            return self._path(test.field, [test]).count(FEW + 1) <= FEW

        equalities = [test for test in conditions if not test.operator and test.field in declared]
        equality = max(equalities, key=lambda test: declared[test.field].is_unique, default=None)
        if equality and not order_field:
            return self._in_order(self._path(equality.field, conditions), search, self.scan_max)
        if is_ordered(order_field) and not (equality and is_few(equality)):
            return self._in_order(self._path(order_field, conditions), search, self.scan_max)
        narrowing = equality or next((test for test in conditions if is_ordered(test.field)), None)
        path = self._path(narrowing.field, conditions) if narrowing else None
        return self._by_sorting(path, search)

    def _path(self, name: str, conditions: list[Condition]) -> Path:
        return path_of(self._keys, self._declared[name], self.indexes[name], conditions)

    def _path_through(self, conditions: list[Condition]) -> PathThrough:
        return lambda name: self._path(name, conditions)

    def _paths(
        self, conditions: list[Condition], order: Order, path_through: PathThrough
    ) -> Iterator[Path]:
        """Yield the paths through the indexes that may help, the last declared first. An index may
        help if its first field is in a condition, or begins the order."""
        named = {test.field for test in conditions}
        named.add(order.fields[0] if order.fields else KEY)
        for name, declared in reversed(self._declared.items()):
            if (declared.names or [KEY])[0] in named:
                path = path_through(name)
                if path.is_usable(order):
                    yield path

    def _has_whole_order(self, path: Path, order: Order) -> bool:
        return path.has_whole(order, may_mix=self.is_paged)

    def _smallest(self, paths: Sequence[Path]) -> tuple[int, Path | None]:
        """Return the size of the smallest of these paths, and that path. A size above the limit
        stands for any larger one."""
        beyond = min(self.scan_max, COUNT_MAX) + 1
        if len(paths) > 1 and beyond > FEW:
            # Counting a large range takes long, and is needless if another path is small.
            size, smallest = smallest_of(paths, FEW)
            if size < FEW:
                return size, smallest
        return smallest_of(paths, beyond)

    # Reading

    def _by_listed_keys(self, keys: list[bytes], search: Search) -> list[Any]:
        """Serve a lookup with `key=` or `key__in=`, by fetching those actors directly."""
        if len(keys) > self.scan_max:
            raise Exhausted
        instances = self.state.actors[self.actor.id]
        return _sorted_page(self._in_service([key for key in keys if key in instances]), search)

    def _by_sorting(self, path: Path | None, search: Search) -> list[Any]:
        """Read all actors of a path, or of the class if there is none, and then filter and sort
        them."""
        if path is None:
            return _sorted_page(self._all(search), search)
        # The walks share this counter of the actors that may still be examined, and decrease it.
        budget = [self.scan_max]
        walks = (path.walk(within, budget) for within in path.ranges)
        found = _sorted_page(chain.from_iterable(walks), search)
        self._note_examined(self.scan_max - budget[0], search)
        return found

    def _in_order(self, path: Path, search: Search, examined_max: int) -> list[Any]:
        """Read a path that is in the search's order: take the first actors of each of its ranges,
        and merge them. Raises Exhausted after `examined_max` actors."""
        conditions, order, limit, after = search
        has_whole_order = self._has_whole_order(path, order)
        budget = [examined_max]  # The walks decrease this shared counter.
        found = list[Any]()
        # Cluster versions up to 6 test each actor, even in an exact path.
        needs_tests = not path.is_exact or not self.is_planned
        for within in path.ranges:
            if has_whole_order:
                actors = path.walk(within, budget, order.descending, after, limit)
                if needs_tests:
                    actors = filter(matcher(conditions), actors)
                found += islice(actors, limit)
            else:
                found += _with_ties(path, within, search, budget, needs_tests)
        self._note_examined(examined_max - budget[0], search)
        if has_whole_order and len(path.ranges) == 1:
            return found
        return order.sorted(found)[:limit]

    # The limit

    def _note_examined(self, count: int, search: Search) -> None:
        """Report a long scan to the tool that listens for scans (scans.py), and warn the app's
        author if the scan has used more than half of the limit."""
        if count >= SCANS.examined_min and SCANS.listener is not None:
            SCANS.listener(self.actor.name, count, self._advice(search))
        if count > self.scan_max // 2:
            what = f"actors of {self.actor.name} in a lookup"
            near_limit(what, count, self.scan_max, self._advice(search))

    def _too_many(self, search: Search) -> LimitExceeded:
        problem = f"this lookup would scan more than {self.scan_max:,} actors of {self.actor.name}"
        if self.is_paged:
            return LimitExceeded(f"{problem}: {self._advice(search)}")
        return LimitExceeded(
            f"this lookup would scan more than {self.scan_max:,} actors of {self.actor.name}: declare an "
            "index() on the field that it filters or sorts by, and page with `limit` and `after`"
            + (", or declare a compound Index of those fields" if self.is_planned else "")
        )

    def _advice(self, search: Search) -> str:
        return advice_for(search, self._declared.values(), self.scan_max, self.rules)


def _form_of(order_by: Any, filters: dict[str, Any]) -> Form | None:
    """The form of a lookup that orders by several fields; None if they are not given as text."""
    is_text = type(order_by) in (tuple, list) and set(map(type, order_by)) <= {str}
    return (tuple(order_by), *filters) if is_text else None


def _listed_keys(conditions: list[Condition]) -> list[bytes] | None:
    """The keys of the first condition that names each of its keys."""
    for test in conditions:
        if test.operator == AMONG and test.value.listed is not None:
            return test.value.listed
    return None


def _choices(name: str, value: Any) -> Iterable[Any]:
    if isinstance(value, str | bytes) or not isinstance(value, Iterable):
        raise ContextMisuse(f"find: {name} needs a list or a set of values")
    return cast(Iterable[Any], value)


def _tuple_rank(key: Any) -> Any:
    """Return the bytes by which a tuple key sorts."""
    text = text_of_key(key)
    return rank_of_parts(text.encode()) if isinstance(text, str) else text


def _sorted_page(actors: Iterable[Any], search: Search) -> list[Any]:
    """Filter and sort these actors, and return the page that the search asks for."""
    # Test the conditions first, since they may exclude values that have no order.
    conditions, order, limit, after = search
    return order.sorted([*filter(matcher(conditions), actors)], after)[:limit]


def _is_sequence(value: Any, length: int) -> bool:
    return type(value) in (tuple, list) and len(value) == length


def _with_ties(
    path: Path, within: Range, search: Search, budget: list[int], needs_tests: bool
) -> list[Any]:
    """Return the first actors of a range whose index covers only the beginning of the order.

    All actors that tie with the last one are included, since the order's later fields decide among
    them.
    """
    _, order, limit, after = search
    # The index's fields from `first` to before `end` are the first fields of the order.
    first, end = path.sorted_fields(order) or (0, 0)
    fields, is_backward = order.fields[: end - first], order.descending[0]
    if after is not None:
        within = path.from_values(within, first, after.values[: len(fields)], is_backward)
    descending = (is_backward,) * (len(path.declared.names) + 1)
    actors = path.walk(within, budget, descending, None, limit)
    if needs_tests:
        actors = filter(matcher(search.conditions), actors)
    if after is not None:
        actors = (actor for actor in actors if order.is_after(actor, after))
    taken = [*islice(actors, limit)]
    if not taken:
        return taken
    for actor in actors:
        values = [getattr(actor, name) for name in fields]
        if values != [getattr(taken[-1], name) for name in fields]:
            break
        taken.append(actor)
    return taken
