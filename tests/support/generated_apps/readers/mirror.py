"""`leftfold mirror`: every table in PostgreSQL. Beside real replicas, it follows the whole history."""

import os
import re
from contextlib import suppress

import psycopg

from ..findings import expect
from ..formats import MIRROR, parse_json
from ..programs import Program, leftfold, wait_until
from .objects import actors_with_entries, check_diaries, is_mirrored, mirrored_classes
from .registry import reader
from .sql import pair_rows, tables_of

NAME = "mirror"
ESCAPE = re.compile("\ufffd([0-9a-f]{4})")
COLUMNS = """
SELECT attname, format_type(atttypid, NULL) FROM pg_attribute
WHERE attrelid = %s::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""
AS_JSON = {"bytea": "encode({}, 'hex')", "interval": "extract(epoch FROM {}) * 1000000"}


class Mirror:
    """The schema of one case."""

    def __init__(self, servers):
        self.server, self.schema = servers["postgresql"], f"mirror_{os.urandom(8).hex()}"
        self.programs = {}
        """The running mirrors of this schema, by their directories."""

    def arguments(self, classes, directory):
        """With consent to replace what another cluster has written."""
        options = ["--to", self.server.url, "--schema", self.schema, "--dir", directory]
        if id := self.position("id"):
            options += ["--replace", id]
        return "mirror", *classes, *options

    def position(self, column):
        with suppress(psycopg.errors.UndefinedTable):
            return self.server.call(f"SELECT {column} FROM {self.schema}._mirror")[0][0]

    def qualified(self, table):
        return f'{self.schema}."{table.encode().lower().decode()}"'

    def column_names(self, table):
        with psycopg.connect(self.server.url) as connection:
            return [name for name, _ in connection.execute(COLUMNS, [self.qualified(table)])]

    def select(self, statement):
        """Return the rows of a statement as dicts of JSON values."""
        return [row for (row,) in self.server.call(f"SELECT to_json(r) FROM ({statement}) r")]

    def rows(self, table):
        """Each is a dict of JSON values, without the escapes."""
        name = self.qualified(table)
        with psycopg.connect(self.server.url, options="-c TimeZone=UTC") as connection:
            columns = connection.execute(COLUMNS, [name]).fetchall()
            cells = [AS_JSON.get(kind, "{}").format(f'"{column}"') for column, kind in columns]
            statement = f"SELECT json_build_array({', '.join(cells)})::text FROM {name}"
            texts = [text for (text,) in connection.execute(statement)]
        rows = (parse_json(ESCAPE.sub(r"\\u\1", text)) for text in texts)
        return [dict(zip(dict(columns), row, strict=True)) for row in rows]


def _check(mirror, world, new):
    """A release adds its columns at the end, so they are read in the order of a `new` mirror."""
    actors = world.model.actors
    for number, table in enumerate(tables_of(actors, world.model.state)):
        is_dict = number >= len(actors)  # It begins with an id.
        names = new.column_names(table.name)
        expect("columns", sorted(mirror.column_names(table.name)), sorted(names))
        rows = [[row[name] for name in names[is_dict:]] for row in mirror.rows(table.name)]

        def check(cells, row):
            expect("number of columns", len(row), len(cells))
            for (type_, value), shown in zip(cells, row, strict=True):
                type_.check(value, shown, MIRROR)

        pair_rows(table.rows, rows, check)
    expect("problem", mirror.position("concat(problem, warning)"), "")


def _classes(world):
    return [actor.name for actor in world.model.actors]


def _check_objects(mirror, world):
    for actor, diaries in actors_with_entries(world.model.actors, world.model.state):
        if is_mirrored(actor):
            check_diaries(actor, diaries, mirror.select, mirror.qualified)


def follow(world):
    """Check the running mirrors after a step on real replicas: one of the actors, and one of their
    objects."""
    if not hasattr(world, "mirrors"):
        world.mirrors = Mirror(world.servers), Mirror(world.servers)
        world.callback(lambda: [it.kill() for one in world.mirrors for it in one.programs.values()])
    of_actors, of_objects = world.mirrors
    _catch_up(of_actors, world, _classes(world))
    _check(of_actors, world, _new_mirror(world) if world.model.version else of_actors)
    if classes := mirrored_classes(world.model.actors):
        _catch_up(of_objects, world, [*classes, "--references"])
        _check_objects(of_objects, world)


def _catch_up(mirror, world, words):
    """Wait until the tables have the last step. A program stays with its directory until that is
    retired."""
    for directory in mirror.programs.keys() - world.members.keys():
        mirror.programs.pop(directory).stop()
    if world.directory not in mirror.programs:
        mirror.programs[world.directory] = Program(*mirror.arguments(words, world.directory))
    cluster = parse_json((world.directory / "identity.json").read_text())["cluster_id"]
    has_all = f"cluster = '{cluster}' AND log_index >= {world.indexes[-1]} AND problem IS NULL"
    text = mirror.programs[world.directory].text
    wait_until("the mirror has caught up", lambda: mirror.position(has_all), text)


def _new_mirror(world):
    mirror = Mirror(world.servers)
    leftfold(*mirror.arguments(_classes(world), world.directory), "--once")
    return mirror


@reader(NAME, "mirror", in_process=0.05, replicas=0.2, server="postgresql")
def _once(world):
    mirror = _new_mirror(world)
    _check(mirror, world, mirror)
    if classes := mirrored_classes(world.model.actors):
        mirror = Mirror(world.servers)
        leftfold(*mirror.arguments([*classes, "--references"], world.directory), "--once")
        _check_objects(mirror, world)
