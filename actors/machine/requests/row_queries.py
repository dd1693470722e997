"""Turns the rows of a file into corrections, one for each row (`leftfold set --from`).

Commands may have changed an actor since the file was made, and a correction must not overwrite
their work. So a field or an item (a `Place`) is set only if it holds the value that the file
expects. If the file expects none, it must hold its default, unless the request `overwrites`. One
that already has its new value needs no change. This is a query, so nothing here is replicated.

A row is the key of an actor and some cells. A `Cell` has a path as text (`cell.place`), the text of
the new value, and perhaps the text of the expected value.

A row takes one of two routes. `RowQueries._edit` handles any row, and collects the examples that
the operator is shown. Once there are enough examples of cells that are set, `_scalar_reader` offers
a faster route for a row that only sets scalar fields. It leaves any other row to `_edit`.
"""

import math
from collections import Counter, deque
from collections.abc import Callable
from decimal import Decimal
from functools import cache, partial
from typing import Any

import msgspec
from attrs import Factory, define

from ...app import App
from ...codec.integers import encode_64_bits
from ...codec.json_input import type_info
from ...codec.records import field_names, is_record
from ...errors import Rejected
from ...machine_state.state import State
from ...protocol.failure import shortened
from ...releases.converting.lost_fields import NO_DEFAULT, default_of
from ...schema.extreme_numbers import REMEDY, is_extreme_for
from ...schema.routes import ActorType
from ...system_messages.operator_requests import (
    Cell,
    CellKind,
    CellOutcome,
    Change,
    ChangeRow,
    Columns,
    DescribeColumns,
    PreparedRow,
    PreparedRows,
    PrepareRows,
)
from ...table import Table
from ..execution import Executor
from .cell_values import cell_readings, kind_of
from .operator_commands import FORBIDDEN_BY_THE_APP
from .places import MISSING, Place, ScalarField, digest_of, field_refusing, scalar_fields
from .terminal_queries import Edits, TerminalQueries, change_row, first_fitting, key_of, split_place
from .undeclared_paths import is_undeclared

EXAMPLES_MAX = 3
"""The most examples that are shown for each outcome."""
SEQUENCES = (list, tuple, deque)
SET = CellOutcome.SET

_encode_json = msgspec.json.Encoder().encode


@define(eq=False)
class RowQueries:
    """Answers a query about the rows of a file. An instance lives for one request."""

    app: App
    state: State
    executor: Executor
    _examples: list[tuple[int, CellOutcome, ChangeRow]] = Factory(
        list[tuple[int, CellOutcome, ChangeRow]]
    )
    """The cells that the operator is shown: the row's position, the outcome and the change."""
    _outcomes: Counter[CellOutcome] = Factory(Counter[CellOutcome])
    """How many cells have had each outcome, counting only those that `_edit` has handled."""

    def describe(self, request: DescribeColumns) -> Columns:
        """Return what kind of cell each column holds. A place that does not exist counts as text,
        and is refused with its first row."""
        actor = self._actor(request.actor)
        info = type_info(actor.cls)
        kinds = [kind_of(info, split_place(place)[0]) for place in request.places]
        key = CellKind.INTEGER if actor.key is int else CellKind.TEXT
        return Columns([*field_names(actor.cls)], key, kinds)

    def prepare(self, request: PrepareRows) -> PreparedRows:
        """Turn each row into a correction. A mistake in one row does not hide those in the
        others."""
        actor = self._actor(request.actor)
        instances = self.state.actors[actor.id]
        # A plain string key is the cell's text as it is. Any other key has to be parsed.
        has_literal_keys = actor.key is str and not actor.has_text_keys
        scalar_changes = _scalar_reader(actor.cls, request)
        has_enough_examples = False
        rows: list[PreparedRow] = []
        for position, (key_text, cells) in enumerate(request.rows):
            try:
                key = key_text.encode() if has_literal_keys else key_of(actor, key_text)
                instance = instances.get(key)
                if instance is None:
                    rows.append(PreparedRow(key, [], [CellOutcome.NO_ACTOR] * len(cells)))
                elif has_enough_examples and (changes := scalar_changes(instance, cells)):
                    rows.append(PreparedRow(key, changes, [SET] * len(cells)))
                else:
                    edits = Edits(instance, actor, {}, [], [])
                    outcomes = self._edit(edits, request, position)
                    rows.append(PreparedRow(key, edits.in_order(), outcomes))
                    has_enough_examples = self._outcomes[SET] >= EXAMPLES_MAX
            except Rejected as mistake:
                rows.append(PreparedRow(b"", [], [], shortened(mistake.reason)))
        return PreparedRows(actor.id, rows, self._examples)

    def _actor(self, name: str) -> ActorType:
        if not self.app.corrections:
            raise Rejected(FORBIDDEN_BY_THE_APP)
        return TerminalQueries(self.app, self.state, self.executor).actor_named(name, ())

    def _edit(self, edits: Edits, request: PrepareRows, position: int) -> list[CellOutcome]:
        """Add the changes of the row at this position to `edits`, and return the outcome of each of
        its cells. The first cells with each outcome are kept as examples."""
        _, cells = request.rows[position]
        outcomes: list[CellOutcome] = []
        for cell in cells:
            labels, text_after_path = split_place(cell.place)
            if text_after_path is not None:
                raise Rejected(f"{cell.place!r} does not name a field, as cents or address.city do")
            excerpt = edits.find(labels)
            place = excerpt.places[-1]
            value = _read(cell.value, place, cell.place, request)
            outcome = _outcome(cell, place, value, request)
            if outcome is SET:
                _check_not_extreme(value, excerpt.places, cell.place)
                _check_keeps_dicts(place.value, value, cell.place)
                edits.put(excerpt, value)
            outcomes.append(outcome)
            self._outcomes[outcome] += 1
            if self._outcomes[outcome] <= EXAMPLES_MAX:
                self._examples.append((position, outcome, change_row(excerpt, value)))
        return outcomes


def _scalar_reader(cls: type, request: PrepareRows) -> Callable[[object, list[Cell]], list[Change]]:
    """Return a function that gives the changes of the usual row, whose cells all set scalar fields.
    For any other row, the function gives no changes."""
    fields, is_json, overwrites = scalar_fields(cls), request.is_json, request.overwrites
    default = cache(partial(default_of, cls))

    def changes_of(instance: object, cells: list[Cell]) -> list[Change]:
        changes: dict[str, Change] = {}
        for name, text, expected in cells:
            field = fields.get(name)
            if field is None or name in changes:
                return []
            current, value = getattr(instance, name), _read_scalar(text, field, is_json)
            if expected is not None:
                is_expected = current == _read_scalar(*expected, field, is_json)
            else:
                is_expected = overwrites or current == default(name)
            # The cell could not be read quickly, is already set, or must be left alone.
            if value is None or value == current or not is_expected:
                return []
            if type(value) is Decimal and is_extreme_for(value, [(cls, name)]):
                return []
            try:
                changes[name] = Change([name], digest_of(current), encode_64_bits([value]))
            except OverflowError:
                return []
        return [*changes.values()]

    return changes_of


def _read_scalar(text: str | None, field: ScalarField, is_json: bool) -> object:
    """Parse a cell of a scalar field quickly. Returns None to leave it to `_read`, which knows more
    spellings and explains mistakes."""
    if text is None:
        return None
    try:
        value = field.read_json(_encode_json(text) if field.is_text and not is_json else text)
    except ValueError:
        return None
    # A Decimal that is NaN, infinite or zero is left to `_read` too.
    is_unusual = type(value) is Decimal and not (value.is_finite() and value)
    return None if is_unusual else value


def _read(text: str | None, place: Place, name: str, request: PrepareRows) -> object:
    if is_undeclared(place.type):
        raise Rejected(f"{name} has no declared type to read a cell as: set it without --from")
    return first_fitting(cell_readings(text, place.type, is_json=request.is_json), place.type, name)


def _outcome(cell: Cell, place: Place, value: object, request: PrepareRows) -> CellOutcome:
    """Decide what a cell with this new value does to its place, by the rules at the top of this
    file. `cell.expected` is None if the file expects nothing, and otherwise a tuple with the one
    expected text, which may itself be None for an empty cell."""
    current = place.value
    if _is_same(current, value):
        return CellOutcome.ALREADY_SET
    if cell.expected is not None:
        is_expected = _is_same(current, _read(*cell.expected, place, f"if {cell.place}", request))
    elif request.overwrites or current is MISSING:
        is_expected = True
    else:
        default = default_of(place.holder.__class__, place.label)
        is_expected = default is not NO_DEFAULT and _is_same(current, default)
    return SET if is_expected else CellOutcome.LEFT_ALONE


def _check_not_extreme(value: object, path: list[Place], name: str) -> None:
    """Refuse an extreme number now. The correction would be refused anyway, but only after the rows
    before it were applied."""
    if field_refusing(value, path):
        raise Rejected(f"{name} takes no NaN, infinity or extreme Decimal: {REMEDY}")


def _check_keeps_dicts(current: object, value: object, name: str) -> None:
    """Refuse a value that would empty a record's dict. SQL leaves a record's dicts out of its
    column, since they have tables of their own."""
    if not is_record(current.__class__) or value.__class__ is not current.__class__:
        return
    for field in field_names(current.__class__):
        current_value, new_value = getattr(current, field), getattr(value, field)
        if issubclass(current_value.__class__, dict | Table) and current_value and not new_value:
            raise Rejected(
                f"the value for {name} lacks a dict, and would empty {name}.{field}: give each "
                f"field of {name} a column of its own"
            )
        _check_keeps_dicts(current_value, new_value, f"{name}.{field}")


def _is_same(current: Any, value: Any) -> bool:
    """Return whether a location already has this value. SQL pads decimals and turns times into UTC,
    so equal values count as the same. A record is compared field by field, since its `==` may
    ignore some fields."""
    if is_record(cls := current.__class__):
        return cls is value.__class__ and all(
            _is_same(getattr(current, name), getattr(value, name)) for name in field_names(cls)
        )
    if issubclass(cls, dict | Table) and issubclass(value.__class__, dict | Table):
        return len(current) == len(value) and all(map(_is_same, current.items(), value.items()))
    if issubclass(cls, SEQUENCES) and issubclass(value.__class__, SEQUENCES):
        return len(current) == len(value) and all(map(_is_same, current, value))
    if _is_nan(current) or _is_nan(value):
        return _is_nan(current) and _is_nan(value)
    return current == value


def _is_nan(value: object) -> bool:
    if isinstance(value, Decimal):
        return value.is_nan()
    return isinstance(value, float) and math.isnan(value)
