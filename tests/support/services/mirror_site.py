"""Runs mirrors against a PostgreSQL server, and waits for what its tables show."""

from contextlib import ExitStack
from itertools import count

import psycopg
from paths import APPS
from processes.command import leftfold
from processes.replica import replica, wait_until

from services import external_services

RELEASE = """
from typing import Annotated
from leftfold import Actor, App, Was, command

class {header}:
    {fields}

    @command
    def open(self) -> None:
        pass

app = App(actors=[{name}])
"""
_numbers = count()


class Site(ExitStack):
    """A schema of its own, and the mirrors that write to it."""

    def __init__(self, server, folder):
        super().__init__()
        self.server, self.folder, self.schema = server, folder, f"site{next(_numbers)}"
        self.directory, self.cwd, self.logs = folder / "data", APPS, []
        self.url = server.url
        """The one that its mirrors get."""

    def arguments(self, *words, directory=None):
        where = "--to", self.url, "--schema", self.schema
        return "mirror", *(words or ["Account"]), *where, "--dir", directory or self.directory

    def once(self, *words, **options):
        return leftfold(*self.arguments(*words, **options), "--once", cwd=self.cwd)

    def start(self, *words, directory=None, **variables):
        self.logs.append(log := self.folder / f"mirror-{next(_numbers)}.log")
        arguments = self.arguments(*words, directory=directory)
        command = external_services.leftfold(log, *arguments, cwd=self.cwd, **variables)
        return self.enter_context(command)

    def sql(self, statement):
        with psycopg.connect(self.server.url, options=f"-c search_path={self.schema}") as session:
            cursor = session.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def output(self):
        return "\n".join(log.read_text() for log in self.logs)

    def shows(self, statement, *rows):
        seen = []

        def is_shown():
            try:
                seen[:] = self.sql(statement)
            except psycopg.Error as error:
                seen[:] = [error]
            return seen == [*rows]

        wait_until(is_shown, f"{statement}: {rows}", lambda: f"{seen}\n{self.output()}")

    def says(self, column, words):
        self.shows(f"SELECT position('{words}' IN {column}) > 0 FROM _mirror", (True,))


def replace_with(site, header, fields, *options):
    """Mirror a new cluster, whose one actor has the key 7, over the site's tables."""
    site.cwd = site.folder / f"app{next(_numbers)}"
    site.cwd.mkdir()
    source = RELEASE.format(header=header, name="Wallet", fields="\n    ".join(fields))
    (site.cwd / "shop.py").write_text(f"from datetime import *\nfrom decimal import *{source}")
    site.directory = site.cwd / "data"
    with replica(site.directory, "shop:app", app_directory=str(site.cwd)):
        opened = leftfold("call", "Wallet", "7", "open", "--dir", site.directory, cwd=site.cwd)
        assert opened.returncode == 0, opened.stderr
    if site.sql("SELECT to_regclass('_mirror')") != [(None,)]:
        options += "--replace", site.sql("SELECT id FROM _mirror")[0][0]
    return site.once("Wallet", *options)
