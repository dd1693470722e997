"""An importer knows a file by its content: whatever is done to files, no row is applied twice or lost."""

import asyncio
import json
import random
from collections import Counter
from zlib import crc32

import pytest
from services.external_services import Killed, MortalCluster

from leftfold import Actor, App, command
from leftfold.actors.system_messages.system_requests import ImportMessage, ReadOverview
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.streams.importer import Importer
from leftfold.runtime.streams.line_source import LineSource
from leftfold.runtime.streams.recognition import Intent
from leftfold.runtime.streams.records import MessageReader
from leftfold.runtime.streams.stream import Message
from leftfold.streams import SKIP


class Book(Actor[str]):
    rows: list[int] = []  # noqa: RUF012

    @command
    def enter(self, row: int) -> None:
        self.rows.append(row)


APP = App(actors=[Book])


class BookCluster(MortalCluster):
    def load(self, path, parse=None, **intent):
        read = MessageReader(APP, parse)
        importer = Importer(self, LineSource(str(path)), read, once=True, intent=Intent(**intent))
        asyncio.run(importer.run())

    @property
    def rows(self):
        return self.fold.actor(Book, "a").rows


@pytest.fixture
def cluster():
    cluster = BookCluster(APP)
    cluster.fold.at(Book, "a").enter(0)
    return cluster


def line(row):
    return json.dumps({"key": "a", "message": "Book.enter", "fields": {"row": row}})


def write(path, rows):
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(f"{line(row)}\n" for row in rows))
    return path


@pytest.mark.parametrize("seed", range(4))
def test_each_row_is_applied_once_or_refused(cluster, tmp_path, seed):
    """Each family is a file with its copies. Only its newest version grows."""
    rng, numbers = random.Random(seed), iter(range(1, 10_000))
    families = []
    for step in range(40):
        action = rng.choice(["new", "copy", "rename", "extend", "edit", "retry"]) if step else "new"
        if action == "new":
            families.append([tmp_path / f"{step}/rows.jsonl", [next(numbers) for _ in range(6)]])
        family = families[-1] if action == "new" else rng.choice(families)
        path, rows = family
        if action == "edit" and rows[0] in cluster.rows:
            before = [*cluster.rows]
            cluster.steps_left = -1
            with pytest.raises(OperatorError, match="Nothing was applied"):
                cluster.load(write(path, [-1, *rows[1:]]))
            assert cluster.rows == before
        if action in ("copy", "rename"):
            if action == "rename":
                path.unlink()
            family[0] = path = tmp_path / f"{step}.jsonl"
        if action == "extend":
            rows += [next(numbers), next(numbers)]
        write(path, rows)
        cluster.steps_left = rng.choice([-1, rng.randrange(11, 40)])
        try:
            try:
                cluster.load(path)
            except OperatorError as refusal:
                assert "--resume" in str(refusal) and action in ("copy", "rename")
                cluster.steps_left = rng.choice([-1, rng.randrange(9, 30)])
                cluster.load(path, resumes=True)
        except Killed:
            pass
        assert max(Counter(cluster.rows).values()) == 1
    cluster.steps_left = -1
    for path, _ in families:
        cluster.load(path)

    assert sorted(cluster.rows[1:]) == sorted(row for _, rows in families for row in rows)
    cluster.fold.check_replay(every=17)


def test_a_copy_from_before_the_file_grew_is_refused(cluster, tmp_path):
    cluster.load(write(tmp_path / "a", [1, 2]))
    cluster.load(write(tmp_path / "a", [1, 2, 3, 4]))
    with pytest.raises(OperatorError, match="repeats some of"):
        cluster.load(write(tmp_path / "b", [1, 2, 5]))
    cluster.load(write(tmp_path / "c", [1, 6]))

    assert cluster.rows == [0, 1, 2, 3, 4, 1, 6]


class Stream:
    """A stream of some server, which has kept all its messages."""

    errors, name, lost_end = (), "stream rows", ""

    def __init__(self, location, rows):
        self.location, self.passed = location, 0
        self.messages = [Message(str(at), line(row).encode()) for at, row in enumerate(rows, 1)]

    async def open(self, *, writing): ...

    async def close(self): ...

    async def check_retention(self, *, accept_gap):
        return ""

    async def seek(self, position, ordinal):
        self.passed = int(position or 0)
        return self.messages[self.passed - 1].data if self.passed else None

    async def read(self, *, to_end):
        unread, self.passed = self.messages[self.passed :], len(self.messages)
        return unread


def test_a_stream_on_another_server_is_new_unless_it_is_a_copy(cluster):
    def load(server, rows, **intent):
        source, read = Stream(server, rows), MessageReader(APP)
        asyncio.run(Importer(cluster, source, read, once=True, intent=Intent(**intent)).run())

    load("north", [1, 2])
    load("south", [7, 8])
    with pytest.raises(OperatorError, match=r"--resume.*--as-new"):
        load("east", [1, 2, 3])
    load("east", [1, 2, 3], resumes=True)

    assert cluster.rows == [0, 1, 2, 7, 8, 3]


def test_applying_a_file_as_new_can_be_retried(cluster, tmp_path):
    cluster.load(path := write(tmp_path / "payroll", [1, 2]))
    cluster.load(path, is_new=True)
    cluster.load(path, is_new=True)
    cluster.load(write(path, [1, 2, 3]), is_new=True)

    assert cluster.rows == [0, 1, 2, 1, 2, 1, 2, 3]


def test_progress_without_an_origin_goes_on_and_adopts_the_hash(cluster, tmp_path):
    for row in (1, 2):
        data, previous = line(row).encode(), str(row - 1) if row > 1 else ""
        content = MessageReader(APP)(data)
        cluster.fold.ask_system(ImportMessage("file a", previous, str(row), crc32(data), *content))
    with pytest.raises(OperatorError, match="--resume"):
        cluster.load(write(tmp_path / "b", [1, 2]))
    cluster.load(write(tmp_path / "a", [1, 2, 3]))
    with pytest.raises(OperatorError, match="has changed"):
        cluster.load(write(tmp_path / "a", [9, 2, 3, 4]))

    assert cluster.rows == [0, 1, 2, 3]


def test_a_file_a_day_is_not_limited_to_what_an_overview_shows(cluster, tmp_path):
    for day in range(1, 71):
        cluster.load(write(tmp_path / f"{day}/statement", [day]))

    assert cluster.rows == [*range(71)]
    shown = [*cluster.fold.ask_system(ReadOverview()).sources]
    assert (len(shown), shown[-1]) == (64, "file statement (70)")


def test_a_format_can_skip_a_line_and_sees_no_byte_order_mark(cluster, tmp_path):
    (tmp_path / "a").write_text("\ufeffrow\n1\n")
    cluster.load(
        tmp_path / "a", lambda data: SKIP if data == b"row" else ("a", Book.enter(int(data)))
    )

    assert (cluster.rows, cluster.logged) == ([0, 1], [])


def test_a_line_that_is_too_long_stops_the_import_there(cluster, tmp_path):
    (tmp_path / "a").write_text(f"{line(1)}\n{'x' * 5_000_000}")
    with pytest.raises(OperatorError, match="line 2: a line has at most 4 MiB"):
        cluster.load(tmp_path / "a")

    assert cluster.rows == [0, 1]


def test_a_format_function_skips_a_message_only_on_request(tmp_path):
    outcomes = {b"entry": ("a", Book.enter(1)), b"heartbeat": SKIP}
    path, cluster = tmp_path / "in.txt", BookCluster(APP)
    path.write_text("entry\nheartbeat\nwithdrawal\nheartbeat\n")
    importer = Importer(cluster, LineSource(str(path)), MessageReader(APP, outcomes.get), once=True)

    asyncio.run(importer.run())

    assert (importer.taken, importer.skipped, importer.set_aside) == (4, 2, 1)
    [source] = cluster.fold.machine.state.streams.sources.values()
    assert "return SKIP, from leftfold.streams" in source.dead_letters[0].reason
