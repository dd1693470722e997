"""Workers, exporters and importers with plain actors, on a log whose ids differ from a fresh App's.

The second build adds an event, an effect and a method whose names collide with those of the first
build and sort before them. Its App therefore swaps the ids of each pair, compared with a log that
began with the first build.
"""

import asyncio
import importlib
import itertools
import json
import sys
from contextlib import ExitStack
from functools import cache
from zlib import crc32

import pytest
from processes.replica import replica, wait_until
from services.external_services import FoldedCluster, leftfold, page_module, until

from leftfold import BlockingClient
from leftfold.actors.system_messages.system_requests import NO_KEY, ReadIds
from leftfold.runtime.worker.process import Worker
from leftfold.tools.cli import call


@cache
def colliding(prefix):
    """Two names with the same hash: the new one, which sorts first, and the old one."""
    seen = {}
    for name in (f"{prefix}{number}" for number in itertools.count()):
        if (other := seen.setdefault(crc32(name.encode()) % (1 << 15), name)) != name:
            return sorted(colliding_name.rpartition(".")[2] for colliding_name in (other, name))


NEW_EVENT, OLD_EVENT = colliding("Paid")
NEW_EFFECT, OLD_EFFECT = colliding("Charge")
NEW_METHOD, OLD_METHOD = colliding("Account.pay_")

OUTPUTS = """
@event
class {event}:
    cents: int

@effect
class {effect}(Effect[str]):
    cents: int

@runs({effect})
def run_{method}(effect, key):
    return f"{age} {{effect.cents}}"
"""
METHODS = """
    @command
    def {method}(self, cents: int) -> None:
        if cents < 0:
            raise Rejected("negative")
        self.context.emit({event}(cents))
        self.context.start({effect}(cents))

    @on_result
    def after_{method}(self, effect: {effect}, result: str | GaveUp) -> None:
        self.notes.append(str(result))
"""
SOURCE = """
from leftfold import *
{outputs}
class Account(Actor[str]):
    notes: list[str] = []
{methods}
    @command({was})
    def {note}(self, text: str) -> None:
        self.notes.append(text)

    @command
    def wire(self, to: str, cents: int) -> None:
        self.context.post(to, "bob", Account.{old}(cents))

    @returned({old})
    def came_back(self, command: object, returned: Returned) -> None:
        self.notes.append(f"{{returned.reason}} {{command.cents}}")

@command
def greet(name: str) -> None:
    Account.at(name).{note}("hello")

@query
def notes(name: str) -> list[str]:
    return sorted(Account.at(name).notes)

app = App(actors=[Account], name="shop")
"""
OLD = {"age": "old", "event": OLD_EVENT, "effect": OLD_EFFECT, "method": OLD_METHOD}
NEW = {"age": "new", "event": NEW_EVENT, "effect": NEW_EFFECT, "method": NEW_METHOD}


def write_build(directory, parts, note, was=""):
    outputs, methods = (
        "".join(template.format(**part) for part in parts) for template in (OUTPUTS, METHODS)
    )
    directory.mkdir()
    (directory / "plain_shop.py").write_text(
        SOURCE.format(outputs=outputs, methods=methods, note=note, was=was, old=OLD_METHOD)
    )


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """The module of the second build."""
    write_build(tmp_path / "old", [OLD], "note")
    write_build(tmp_path / "new", [OLD, NEW], "remark", "was='note'")
    monkeypatch.syspath_prepend(tmp_path / "new")
    monkeypatch.chdir(tmp_path / "new")
    yield importlib.import_module("plain_shop")
    del sys.modules["plain_shop"]


def append(path, message, fields, **more):
    with path.open("a") as file:
        print(json.dumps({"message": message, "fields": fields, **more}), file=file)


@pytest.mark.long
def test_workers_exporters_and_importers_work_across_an_upgrade_and_two_clusters(
    tmp_path, shop, capsys
):
    name, incoming, events = "plain_shop:app", tmp_path / "in.jsonl", tmp_path / "events.jsonl"
    stack, services = ExitStack(), []

    def cluster(directory, build, **config):
        return replica(tmp_path / directory, name, app_directory=str(tmp_path / build), **config)

    def serve(build, command, *arguments):
        log, arguments = tmp_path / f"{command}.log", (command, name, *connect, *arguments)
        services.append(stack.enter_context(leftfold(log, *arguments, cwd=tmp_path / build)))
        return log

    def cli(*arguments, code=0):
        exit_code, output = call([*map(str, arguments)]), "".join(capsys.readouterr())
        assert exit_code == code, output
        return output

    def wait(condition, description):
        wait_until(
            lambda: all(service.check() for service in services) and condition(), description
        )

    def wait_for_notes(client, key, *notes):
        wait(lambda: client.query(shop.notes(key)) == [*notes], f"{key} has {notes}")

    def exported():
        lines = map(json.loads, events.read_text().split("\n")[:-1] if events.exists() else ())
        return [
            (line["actor"], line["key"], line["message"], line["fields"]["cents"]) for line in lines
        ]

    with stack:
        # The worker and the exporter already have the new code, and the importer keeps the old.
        with cluster("east", "old") as east, BlockingClient(port=east.port) as client:
            port = east.port
            connect = "--connect", f"127.0.0.1:{port}"
            append(incoming, f"Account.{OLD_METHOD}", {"cents": 1}, key="ann")
            worker_log = serve("new", "work")
            serve("new", "export", "--to", events)
            serve("old", "import", "--from", incoming)
            wait_for_notes(client, "ann", "old 1")
            wait(lambda: exported() == [("Account", "ann", OLD_EVENT, 1)], "it is exported")
            wait(lambda: f"has no {NEW_EFFECT} yet" in worker_log.read_text(), "the worker warns")
            assert east.stop() == 0

        stack.enter_context(cluster("east", "new", port=port))
        client = stack.enter_context(BlockingClient(port=port))
        names = [NEW_EVENT, NEW_EFFECT, f"Account.{NEW_METHOD}"]
        ids = wait_until(lambda: client.query(NO_KEY, ReadIds(names)).assigned, "it is upgraded")
        assert all(ids[added] != shop.app.ids[added] for added in names)
        getattr(client.at(shop.Account, "ann"), NEW_METHOD)(2)
        append(incoming, "Account.note", {"text": "renamed"}, key="ann")
        append(incoming, "greet", {"name": "ann"})
        wait_for_notes(client, "ann", "hello", "new 2", "old 1", "renamed")
        wait(lambda: exported()[1:] == [("Account", "ann", NEW_EVENT, 2)], "it is exported")
        assert services.pop().stop() == 0

        append(incoming, "Account.note", {"text": "former"}, key="eve")
        append(incoming, f"Account.{NEW_METHOD}", {"cents": -3}, key="cy")
        append(incoming, "greet", {"name": "eve"}, key="typo")
        output = cli("import", name, *connect, "--from", incoming, "--once", code=1)
        assert "3 imported, 2 of them dead-lettered" in output
        assert "negative" in cli("dead-letters", *connect)
        letters = tmp_path / "new" / "dead-letters.jsonl"
        text = letters.read_text().replace(": -3}", ": 3}")
        letters.write_text(text.replace(r", \"key\": \"typo\"", ""))
        assert "2 retried, 0 of them failed" in cli("dead-letters", *connect, "--retry", name)
        wait_for_notes(client, "eve", "former", "hello")
        wait_for_notes(client, "cy", "new 3")

        # West has a shorter log, and the ids of a fresh App.
        west = stack.enter_context(cluster("west", "new"))
        west_client = stack.enter_context(BlockingClient(port=west.port))
        connect_to = {"east": connect, "west": ("--connect", f"127.0.0.1:{west.port}")}
        for sender, to in ((client, "west"), (west_client, "east")):
            sender.at(shop.Account, "sam").wire(to, 4)
            sender.at(shop.Account, "sam").wire(to, -5)
        for origin, destination in (("east", "west"), ("west", "east"), ("east", "west")):
            file = tmp_path / f"{origin}.jsonl"
            posts = "--as", origin, "--posts-to", destination
            cli("export", name, *connect_to[origin], "--to", file, *posts, "--once")
            cli("import", name, *connect_to[destination], "--from", file, "--once")
        wait_for_notes(client, "bob", "old 4")
        assert (
            client.query(shop.notes("sam"))
            == west_client.query(shop.notes("sam"))
            == ["negative -5"]
        )
        assert f"{OLD_EFFECT} of Account" in cli("effects", *connect_to["west"])


def test_the_plain_effect_of_the_manual(tmp_path):
    async def main():
        worker = Worker(app, {app.id_of(mailing.SendMail): mailing.send}, cluster, 1)
        await until(lambda: worker.finished, asyncio.create_task(worker.run()))

    with page_module("effects", "mailing", tmp_path) as mailing:
        app = mailing.app
        cluster = FoldedCluster(app)
        cluster.fold.at(mailing.User, "ann").register("ann@example.com")
        asyncio.run(main())

        assert cluster.fold.actor(mailing.User, "ann").receipt == "sent to ann@example.com"
