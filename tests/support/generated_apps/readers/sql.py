"""`leftfold sql`: the actors' tables in each format, and the tables of commands and events."""

import json
import re
from decimal import Decimal

import pyarrow.parquet
from attrs import evolve, frozen

from ..field_types import NONE, Union, without_none
from ..findings import Wrong, expect, pair_in_any_order
from ..formats import MESSAGES, SQL, parse_json
from ..programs import leftfold
from ..routes import ANSWER
from ..web_clients import key_text
from .objects import actors_with_entries, check_diaries
from .registry import compare_runs, expected_events, reader, some_step

DICTS, RECORDS = ("dict", "defaultdict", "Counter", "Table"), ("class", "NamedTuple")
CSV_CELL = re.compile(r'(?:"((?:[^"]|"")*)"|([^,"\r\n]*))(,|\r?\n)')
FORMULA = re.compile(r"'(?=[\t\r\n]|\s*[=+\-@])")


@frozen
class Table:
    name: str
    rows: list
    """Each is a list of (type, value), one for each column."""


def _has_columns(type_):
    return type_.kind in RECORDS and not type_.is_open


def _without_dicts(type_):
    """The type of a column, whose dicts have tables of their own; None if nothing else is left."""
    inner = without_none(type_)
    if inner.kind in DICTS:
        return None
    if not _has_columns(inner):
        return type_
    fields = ((name, _without_dicts(part)) for name, part in inner.fields)
    rest = evolve(inner, fields=tuple((name, part) for name, part in fields if part))
    return rest.fields and (rest if inner is type_ else Union((rest, NONE)))


def _dicts(cls, path=()):
    for name, type_ in cls.fields:
        inner = without_none(type_)
        if inner.kind in DICTS:
            yield (*path, name), inner
        elif _has_columns(inner):
            yield from _dicts(inner, (*path, name))


def _cells(type_, value):
    """A record has a column for each field."""
    inner = without_none(type_)
    if not (_has_columns(inner) and inner.fields):
        return [(type_, value)]
    return [(NONE, None)] * len(inner.fields) if value is None else inner.children(value)


def tables_of(actors, state):
    """All tables of the actors, as the manual lays them out."""
    of_actors, of_dicts = [], []
    for number, actor in enumerate(actors):
        records = {key: actor.state.of(*row) for (at, key), row in state.items() if at == number}
        columns = _without_dicts(actor.state)
        rows = [[(actor.key, key), *_cells(columns, record)] for key, record in records.items()]
        of_actors.append(Table(actor.name, rows))
        for path, mapping in _dicts(actor.state):
            rows = []
            for key, value in records.items():
                for name in path:
                    value = value and dict(value.fields)[name]
                for item_key, item in (value or {}).items():
                    keys = (actor.key, key), (mapping.key, item_key)
                    rows.append([*keys, *_cells(mapping.item, item)])
            of_dicts.append(Table("_".join((actor.name, *path)), rows))
    tables = []
    for table in of_actors + of_dicts:
        tables.append(evolve(table, name=_free_name(table.name, tables)))
    return tables


def _free_name(name, tables):
    while name.lower() in {table.name.lower() for table in tables}:
        name = f"_{name}"
    return name


def _sql(world, statement, *options):
    return leftfold("sql", statement, "--dir", world.directory, *options)


def _is_number(type_):
    return without_none(type_).kind in ("int", "float", "Decimal")


def _check_some_table(world, read, value_of=lambda type_, cell: cell):
    """`read` takes a statement and options, and returns the rows."""
    index, version, state = some_step(world)
    tables = tables_of(world.model.versions[version], state)
    table = world.rng.choice([table for table in tables if table.rows] or tables)

    def check(cells, row):
        expect("number of columns", len(row), len(cells))
        for (type_, value), shown in zip(cells, row, strict=True):
            type_.check(value, value_of(type_, shown), SQL)

    rows = read(f'select * from "{table.name}"', "--at", index)
    pair_rows(table.rows, rows, check)
    return table, rows


def pair_rows(expected, rows, check):
    """The order of the rows is not promised, but the usual one gives the more useful error."""
    expect("number of rows", len(rows), len(expected))
    try:
        for pair in zip(expected, rows, strict=True):
            check(*pair)
    except Wrong as in_order:
        try:
            pair_in_any_order("rows", expected, rows, check)
        except Wrong:
            raise in_order from None


@reader("sql --json", "sql", in_process=0.1, replicas=0.2)
def _json(world):
    warnings = []

    def read(*arguments):
        output = _sql(world, *arguments, "--json")
        warnings.append(output.stderr)
        return [[*row.values()] for row in parse_json(output.stdout)]

    table, rows = _check_some_table(world, read)
    for cells, row in zip(table.rows, rows, strict=True):
        for (type_, value), shown in zip(cells, row, strict=True):
            is_number = _is_number(type_) and value is not None
            if (
                is_number
                and type(shown) is str
                and Decimal(value).is_finite()
                and not any(warnings)
            ):
                raise Wrong("a number has become text without a warning", shown)
    _check_objects(world)


def _check_objects(world):
    index, version, state = some_step(world)

    def select(statement):
        return json.loads(_sql(world, statement, "--at", index, "--json").stdout)

    for actor, diaries in actors_with_entries(world.model.versions[version], state):
        check_diaries(actor, diaries, select, '"{}"'.format)


@reader("sql --format csv", "sql", in_process=0.08, replicas=0.1)
def _csv(world):
    def read(*arguments):
        """Python's reader would not tell a quoted empty cell from NULL."""
        rows = [[]]
        output = _sql(world, *arguments, "--format", "csv", "--escape-formulas")
        for match in CSV_CELL.finditer(output.stdout):
            quoted, bare, end = match.groups()
            cell = (bare or None) if quoted is None else quoted.replace('""', '"')
            rows[-1].append(cell)
            rows += [[]] * (end != ",")
        return rows[1:-1]

    def unescaped(type_, cell):
        """A negative number is no formula."""
        return cell[1:] if cell and FORMULA.match(cell) and not _is_number(type_) else cell

    _check_some_table(world, read, unescaped)


@reader("sql --format parquet", "sql", in_process=0.08, replicas=0.1)
def _parquet(world):
    def read(*arguments):
        _sql(world, *arguments, "--output", "result.parquet")
        table = pyarrow.parquet.ParquetFile("result.parquet").read(use_threads=False)
        return [[*row.values()] for row in table.to_pylist()]

    _check_some_table(world, read)


@reader("sql as a table", "sql", in_process=0.02, replicas=0.05)
def _for_people(world):
    tables = tables_of(world.model.actors, world.model.state)
    listed = parse_json(leftfold("sql", "--dir", world.directory, "--json").stdout)
    expect("tables", {table.name for table in tables} - {row["table"] for row in listed}, set())
    text = _sql(world, f'select * from "{world.rng.choice(tables).name}"', "--rows", 1_000).stdout
    expect("control characters", re.findall("[\0-\t\v-\x1f]", text), [])


def _log_table(world, name):
    name = _free_name(name, tables_of(world.model.actors, {}))
    statement = f"select * from {name} where log_index >= {world.first_index}"
    return parse_json(_sql(world, statement, "--json", "--from", "earliest").stdout)


@reader("sql commands", "sql", in_process=0.1, replicas=0.5)
def _commands(world):
    def check(run, row):
        run.type.check(run.message, row["fields"], MESSAGES)
        expect(f"status of a command by {run.via}", row["status"], run.status)
        expect(f"caller of a command by {run.via}", row["caller"], run.caller)
        if run.actor is not None:
            actor = world.model.versions[run.version][run.actor]
            expect("actor", (row["actor"], row["key"]), (actor.name, key_text(run.key)))
        if run.status == "OK":
            run.reply_type.check(run.reply, row["reply"], MESSAGES)
        elif run.reason is not None:
            expect("reason", row["error"], run.reason)
            if run.status == "FORBIDDEN" or row["message"].endswith(ANSWER):
                expect("reply of a plain rejection", row["reply"], None)
            else:
                expect("class of the rejection", row["reply"]["$type"].endswith("Refusal"), True)
        is_cancelled = (
            isinstance(result := row["result"], dict) and result.get("$type") == "Cancelled"
        )
        expect("cancellation", is_cancelled, run.is_cancelled)
        expect("via", row.get("via"), run.via)

    rows = [row for row in _log_table(world, "commands") if row["via"] != "migration"]
    compare_runs(world, world.runs, rows, lambda row: row["message"], check)


@reader("sql events", "sql", in_process=0.04, replicas=0.15)
def _events(world):
    events, rows = expected_events(world, as_emitted=True), _log_table(world, "events")
    rows = [row for row in rows if (row["actor"], row["message"]) != ("leftfold", "Post")]
    expect(
        "events",
        [(row["actor"], row["key"], row["message"]) for row in rows],
        [(event.actor.name, key_text(event.key), event.type.name) for event in events],
    )
    for event, row in zip(events, rows, strict=True):
        event.type.check(event.message, row["fields"], MESSAGES)
        expect("audience", row.get("audience"), event.audience)
