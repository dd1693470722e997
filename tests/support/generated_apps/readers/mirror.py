"""`leftfold mirror`: every table in PostgreSQL. Beside real replicas, it follows the whole history."""

import os
import re
from contextlib import suppress

import psycopg

from ..findings import expect
from ..formats import MIRROR, parse_json
from ..programs import Program, leftfold, wait_until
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


def follow(world):
    """After each step on real replicas. A mirror stays with its directory until that is retired."""
    if not hasattr(world, "mirror"):
        world.mirror, world.mirrors = Mirror(world.servers), {}
        world.callback(lambda: [program.kill() for program in world.mirrors.values()])
    for directory in world.mirrors.keys() - world.members.keys():
        world.mirrors.pop(directory).stop()
    if world.directory not in world.mirrors:
        arguments = world.mirror.arguments(_classes(world), world.directory)
        world.mirrors[world.directory] = Program(*arguments)
    cluster = parse_json((world.directory / "identity.json").read_text())["cluster_id"]
    has_all = f"cluster = '{cluster}' AND log_index >= {world.indexes[-1]} AND problem IS NULL"
    text = world.mirrors[world.directory].text
    wait_until("the mirror has caught up", lambda: world.mirror.position(has_all), text)
    _check(world.mirror, world, _new_mirror(world) if world.model.version else world.mirror)


def _new_mirror(world):
    mirror = Mirror(world.servers)
    leftfold(*mirror.arguments(_classes(world), world.directory), "--once")
    return mirror


@reader(NAME, "mirror", in_process=0.05, replicas=0.2, server="postgresql")
def _once(world):
    mirror = _new_mirror(world)
    _check(mirror, world, mirror)
