"""The exporter and importer, between real servers and an in-memory cluster. They leave no gap and
no duplicate, or stop with an error that says why."""

import asyncio
import contextlib
import errno
import functools
import gzip
import json
import os
import shutil
import subprocess
import time
from datetime import timedelta
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import arrivals
import pytest
import sharded_shop
from processes.replica import wait_until
from services.external_services import SERVERS, FoldedCluster, Nats, PgBouncer, until

from leftfold.actors import ledger, tickets
from leftfold.actors.limits import Limits
from leftfold.actors.system_messages.system_requests import ReadOverview, ReadSource
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.streams.dead_letter_file import DeadLetterFile
from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.importer import Importer
from leftfold.runtime.streams.records import EventRecords, MessageReader, PostRecords
from leftfold.runtime.streams.stream import short_name, stream_at
from leftfold.tools.commands import streams as command
from leftfold.tools.replicas.local_cluster import free_ports

FEW = Limits(events_kept_max=5, events_kept_bytes_max=2_048, message_bytes_max=512)
ZSTD = "compression.zstd"
BROKERS = ("nats", "redis")


def on(*kinds):
    return pytest.mark.parametrize("link", kinds, indirect=True)


class Link:
    """A new cluster, and a new stream."""

    def __init__(self, server):
        self.server, self.name = server, f"s{os.urandom(4).hex()}"
        self.path = Path(server.address(self.name))
        self.cluster = FoldedCluster(ledger.app, limits=FEW, strict=False)

    def stream(self, readable=False):
        return stream_at(self.server.address(self.name), self.name, readable=readable)

    def emit(self, count, key="ann"):
        for _ in range(count):
            self.cluster.fold.ask(key, ledger.PayIn(1))

    def exporter(self, format=None, once=True, **options):
        records = EventRecords(ledger.app, format)
        return Exporter(self.cluster, self.stream(), records, "hold", once=once, **options)

    def importer(self, parse=None, once=True, **options):
        reader = MessageReader(ledger.app, parse)
        return Importer(self.cluster, self.stream(True), reader, "source", once=once, **options)

    def lines(self):
        return [json.loads(payload) for payload in self.server.payloads(self.name)]

    def exported(self):
        return [line["fields"]["cents"] for line in self.lines()]

    def publish(self, *messages):
        self.server.publish(
            self.name, *(pay(item) if type(item) is int else item for item in messages)
        )

    def imported(self):
        return [event.message.cents for event in self.cluster.fold.events]


def pay(cents, key="ann", **extra):
    return json.dumps(
        {"key": key, "message": "PayIn", "fields": {"cents": cents, **extra}}
    ).encode()


def run(*processes):
    async def together():
        async with asyncio.timeout(60):
            await asyncio.gather(*(process.run() for process in processes))

    asyncio.run(together())


@pytest.fixture(scope="module")
def server_of(tmp_path_factory):
    with contextlib.ExitStack() as running:
        yield functools.cache(
            lambda kind: running.enter_context(SERVERS[kind](tmp_path_factory.mktemp(kind)))
        )


@pytest.fixture
def link(request, server_of):
    return Link(server_of(request.param))


@pytest.mark.long
@on(*SERVERS)
def test_two_exporters_write_each_event_once_and_in_order(link):
    run(link.exporter())
    link.emit(1)
    run(link.exporter())
    link.emit(2_000)
    run(link.exporter(), link.exporter())

    assert link.exported() == list(range(1, 2_002))
    first = link.cluster.fold.events[0]
    assert link.lines()[0] == {
        "position": ".".join(map(str, first.position)),
        "time_ns": first.time_ns,
        "actor": "Account",
        "key": "ann",
        "message": "Changed",
        "fields": {"cents": 1},
    }


@pytest.mark.long
@on(*BROKERS, "file")
def test_a_sink_that_loses_its_events_is_refilled_while_idle(link):
    async def main():
        task = asyncio.create_task(exporter.run())
        await until(lambda: exporter.written == 4, task)
        await asyncio.to_thread(link.server.delete, link.name)
        await until(lambda: exporter.written == 8, task)
        task.cancel()
        await asyncio.wait([task])

    link.emit(4)
    exporter = link.exporter(once=False)
    asyncio.run(main())

    assert sum("It is refilled" in line for line in link.cluster.logged) == 1
    assert link.exported() == [1, 2, 3, 4]


@on("postgresql")
def test_an_emptied_table_stops_the_export_until_the_operator_says_where_it_ended(link):
    link.emit(3)
    run(first := link.exporter())
    link.server.delete(link.name)
    link.emit(1)
    with pytest.raises(OperatorError, match=r"is empty, although .*--after.*--accept-gap"):
        run(link.exporter())
    assert link.exported() == []
    run(link.exporter(after=first.position))
    assert link.exported() == [4]

    link.server.delete(link.name)
    run(link.exporter(accept_gap=True))
    assert link.exported() == [1, 2, 3, 4]


@on("file")
def test_a_first_export_that_would_be_incomplete_needs_consent(link):
    link.emit(7)
    with pytest.raises(OperatorError, match=r"would lack the events up to .*--accept-gap"):
        run(link.exporter())
    assert link.exported() == [] and not link.cluster.fold.machine.state.streams.holds
    run(link.exporter(accept_gap=True))

    assert link.exported() == [3, 4, 5, 6, 7]


@on("file")
@pytest.mark.parametrize(("rules", "limit_bytes"), [(15, 256 << 20), (16, None)])
def test_a_hold_has_no_limit_where_the_cluster_version_allows_that(link, rules, limit_bytes):
    link.cluster = FoldedCluster(ledger.app, limits=FEW, strict=False, rules=rules)
    run(link.exporter())
    link.emit(100)
    link.cluster.fold.advance(seconds=30 * 86_400)
    link.emit(1)
    run(link.exporter())

    assert link.exported() == list(range(1, 102))
    assert link.cluster.fold.machine.state.streams.holds["hold"].limit_bytes == limit_bytes


@on(*SERVERS)
def test_a_sink_with_another_history_is_left_untouched(link):
    link.emit(3)
    run(link.exporter())
    link.cluster = FoldedCluster(ledger.app)
    link.cluster.fold.time_ns += 1
    for count in (1, 5):
        link.emit(count)
        with pytest.raises(OperatorError, match="restored to an earlier time"):
            run(link.exporter())

    assert link.exported() == [1, 2, 3]


@on(*BROKERS)
def test_an_export_resumes_after_all_its_messages_have_expired(link):
    link.emit(3)
    run(link.exporter())
    link.server.expire(link.name)
    link.emit(2)
    run(link.exporter())

    assert link.exported() == [4, 5]


@on(*BROKERS, "file")
def test_a_foreign_stream_is_not_written_to(link):
    link.publish(b"theirs")
    with pytest.raises(OperatorError, match="no exporter has written"):
        run(link.exporter())

    assert link.server.payloads(link.name) == [b"theirs"]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@on(*BROKERS)
def test_a_custom_format_may_skip_more_events_than_are_retained(link):
    def rare(event):
        return f"{event.key},{event.message.cents}" if event.message.cents % 200 == 1 else None

    for _ in range(4):
        run(link.exporter(rare))
        link.emit(100)

    assert link.server.payloads(link.name) == [b"ann,1", b"ann,201"]


@on("file")
def test_an_event_that_breaks_the_format_can_be_skipped_alone(link):
    def failing(event):
        return {"cents": 6 // (event.message.cents - 3)}

    link.emit(4)
    with pytest.raises(OperatorError, match=r"ZeroDivisionError.*--after 5\.0\.1"):
        run(link.exporter(failing))
    run(link.exporter(failing, after=(5, 0, 1)))

    assert link.exported() == [-3, -6, 6]


@on("file")
def test_a_dropped_hold_ends_the_export_until_the_gap_is_accepted(link):
    run(link.exporter(hold_bytes_max=1_000))
    link.emit(100)
    with pytest.raises(OperatorError, match=r"more than 1000 bytes .*--accept-gap"):
        run(link.exporter())
    run(link.exporter(accept_gap=True))

    assert link.exported() == [96, 97, 98, 99, 100]


@pytest.mark.campaign
@on("file")
def test_a_file_truncated_at_any_byte_is_completed(link):
    link.emit(2)
    run(link.exporter())
    whole = link.path.read_bytes()
    for length in range(1, len(whole), 7):
        link.path.write_bytes(whole[:length] + bytes(length % 2 * 50))
        run(link.exporter())
        assert link.path.read_bytes() == whole


@on("postgresql")
def test_special_characters_in_a_key_do_not_block_a_table(link):
    link.emit(1, "a\0\t\\u0000'😀 \ufffd \ufffd0000")
    run(link.exporter(lambda event: event.key))

    (line,) = link.lines()
    assert line["key"] == line["fields"] == "a\ufffd0000\t\\u0000'😀 \ufffd \ufffdfffd0000"
    assert link.server.call(f"SELECT extract(year FROM time) FROM {link.name}") == [(2023,)]


class Announcements:
    """A cluster that emits private events, and the table that they are exported to."""

    def __init__(self, link):
        self.link, self.table, self.warnings = link, link.name, []
        self.cluster = FoldedCluster(arrivals.app)
        self.cluster.report = lambda level, text: self.warnings.append(text)

    def export(self, *audiences, user="test"):
        for to in audiences:
            self.cluster.fold.at(arrivals.Counter, "a").announce(to)
        sink = stream_at(self.link.server.url.replace("test@", f"{user}@"), self.table)
        run(Exporter(self.cluster, sink, EventRecords(arrivals.app), "hold", once=True))

    def audiences(self):
        rows = self.link.server.call(f"SELECT to_jsonb(t) FROM {self.table} t ORDER BY log_index")
        return [row.get("audience", "no column") for (row,) in rows]


@on("postgresql")
def test_a_table_keeps_the_audience_of_private_events(link):
    events = Announcements(link)
    events.export(None, ["b\0", 'a,"x"'], [])

    assert events.audiences() == [None, ['a,"x"', "b\ufffd0000"], []]
    assert not events.warnings


@pytest.mark.campaign
@on("postgresql")
def test_an_earlier_releases_table_gets_the_audience_once_it_needs_it(link):
    events, table = Announcements(link), link.name
    events.export()
    link.server.call(f"ALTER TABLE {table} DROP COLUMN audience")
    events.export(None)
    assert (events.audiences(), events.warnings) == (["no column"], [])

    link.server.call(f"CREATE USER {table}; GRANT SELECT, INSERT ON {table} TO {table}")
    events.export(["ann"], user=table)
    assert events.audiences() == ["no column"] * 2
    assert f'run: ALTER TABLE "{table}" ADD COLUMN audience text[]' in events.warnings.pop()

    events.export(["ben"])
    events.export(["cy"], user=table)
    assert events.audiences() == [None, None, ["ben"], ["cy"]]
    assert "NULL in the existing rows" in events.warnings.pop() and not events.warnings


@pytest.mark.long
@on("postgresql")
@pytest.mark.parametrize(
    ("statement", "cause"),
    [("SELECT FROM {}", "needs the column audience"), ("LOCK TABLE {}", "a lock is held by")],
)
def test_an_exporter_names_the_session_that_it_waits_for(link, monkeypatch, statement, cause):
    psycopg = pytest.importorskip("psycopg")
    monkeypatch.setattr(
        "leftfold.runtime.streams.exporter.SLOW_S", 0.05 if "LOCK" in statement else 60
    )
    events = Announcements(link)
    events.export(None)
    link.server.call(f"ALTER TABLE {link.name} DROP COLUMN audience")
    resume = Exporter._resume

    with psycopg.connect(link.server.url, application_name="pg_dump") as other:

        async def resume_and_lock(exporter):
            await resume(exporter)
            if not events.warnings:
                other.execute(statement.format(link.name))

        def report(level, text):
            events.warnings.append(text)
            if "pg_dump" in text:
                other.rollback()

        monkeypatch.setattr(Exporter, "_resume", resume_and_lock)
        events.cluster.report = report
        events.export(["ann"])
        assert any(cause in text and "(pg_dump)" in text for text in events.warnings)
    assert events.audiences() == [None, ["ann"]]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@on(*BROKERS, "file")
def test_two_importers_apply_each_message_once_and_bad_ones_block_nothing(link):
    bad = {
        b"\xff{": "DecodeError",
        b"[" * 9_999: "Error",
        b'{"message": "Steal"}': "has to name one of",
        pay(1, key=7): '"key": Expected `str`',
        pay(1, key="k" * 270_000): "at most 262144 bytes",
        pay(1, fee=2): "PayIn has no field fee",
        pay(-1): "amount",
    }
    link.publish(1, *bad, 10)
    run(link.importer(), link.importer())
    link.publish(100)
    run(link.importer(), link.importer())

    assert link.imported() == [1, 11, 111]
    letters = link.cluster.fold.ask_system(ReadSource("source")).source.dead_letters
    for letter, reason in zip(letters, bad.values(), strict=True):
        assert reason in letter.reason


@pytest.mark.campaign
@on(*BROKERS)
def test_expired_messages_stop_an_import_only_if_they_were_not_imported(link):
    for cents in (1, 10):
        link.publish(cents)
        run(link.importer())
        link.server.expire(link.name)
    link.publish(100)
    link.server.expire(link.name)
    link.publish(1_000)
    with pytest.raises(OperatorError, match="have expired"):
        run(link.importer())
    run(link.importer(accept_gap=True))

    assert link.imported() == [1, 11, 1_011]


@on("nats", "file")
def test_a_new_stream_under_the_old_name_is_detected(link):
    link.publish(1)
    run(link.importer())
    link.server.delete(link.name)
    link.publish(2, 3)
    with pytest.raises(OperatorError, match="another --name"):
        run(link.importer())


@pytest.mark.campaign
@pytest.mark.later_cases_long
@on(*BROKERS)
def test_an_idle_importer_is_woken_and_does_not_poll(link, monkeypatch):
    async def counted(**options):
        reads.append(await read(**options))
        return reads[-1]

    async def main():
        task = asyncio.create_task(importer.run())
        for count in (1, 2, 3):
            await until(lambda n=count: len(link.imported()) == n and not reads[-1], task)
            await asyncio.sleep(0.2)  # A poll would read six times.
            await asyncio.to_thread(link.publish, 1)
        await until(lambda: link.imported() == [1, 2, 3, 4], task)

    monkeypatch.setattr("leftfold.runtime.streams.importer.WAIT_S", 600)
    link.publish(1)
    importer, reads = link.importer(once=False), []
    read, importer.source.read = importer.source.read, counted
    asyncio.run(main())

    assert len(reads) <= 12


@pytest.mark.campaign
@on("nats")
def test_an_importer_waits_for_a_source_that_has_lost_its_tail(link):
    async def main():
        task = asyncio.create_task(link.importer().run())
        await until(lambda: "it ends at 1" in "".join(link.cluster.logged), task)
        await asyncio.to_thread(link.publish, 10, 100)
        await task

    link.publish(1, 10)
    run(link.importer())
    link.server.delete(link.name)
    link.publish(1)
    asyncio.run(main())
    run(link.importer())

    assert link.imported() == [1, 11, 111]


@on("file")
def test_a_file_may_have_a_bom_crlf_blank_lines_and_no_final_newline(link):
    text = b"\xef\xbb\xbf" + pay(1) + b"\r\n\r\n" + pay(10)
    for content in (text, text + b"\r\n" + pay(100) + b"\r\n"):
        link.path.write_bytes(content)
        run(link.importer())

    assert link.imported() == [1, 11, 111] and link.cluster.logged == []


@on("file")
def test_an_importer_waits_for_a_line_that_is_being_written(link):
    async def main():
        importer = link.importer(lambda data: ("ann", ledger.PayIn(int(data))), once=False)
        task = asyncio.create_task(importer.run())
        await until(link.imported, task)
        link.publish(b"00")
        await until(lambda: importer.taken == 2, task)

    link.path.write_bytes(b"1\n2")
    asyncio.run(main())

    assert link.imported() == [1, 201]


def test_names_omit_passwords_and_fit_the_length_limit():
    for url in ("nats://u:se@cret@h:1", "redis://:secret@h:1", "postgresql://h:1?password=secret"):
        assert stream_at(url, "s").location.endswith(" s at h:1")
    first, second = short_name("a" + "ä" * 200), short_name("b" + "ä" * 200)
    assert first != second and len(first.encode()) <= 128


@on("file")
def test_an_importer_with_another_app_consumes_nothing(link):
    link.publish(1)
    wrong = link.importer()
    wrong.read = MessageReader(tickets.app)
    with pytest.raises(OperatorError, match="the cluster's code"):
        run(wrong)
    run(link.importer())

    assert link.imported() == [1]


@on(*BROKERS)
def test_waiting_for_a_stream_can_time_out(link):
    link.cluster.patience_s = 0
    with pytest.raises(OperatorError, match=r"Gave up waiting .* there is no such stream"):
        run(link.importer())


@pytest.mark.parametrize(
    "url",
    [
        "nats://ann:$PASSWORD@{}",
        "nats://ann@{}?password=$PASSWORD",
        "nats://{}?user=ann&password=$PASSWORD",
    ],
)
def test_a_password_from_the_environment_may_have_any_characters(tmp_path, monkeypatch, url):
    monkeypatch.setenv("PASSWORD", "a/b#c@d,e%41")
    server = Nats(tmp_path)
    server.command += ["--user", "ann", "--pass", os.environ["PASSWORD"]]
    server.url = url.format(server.url.removeprefix("nats://"))
    with server:
        link = Link(server)
        link.emit(1)
        run(exporter := link.exporter())
        assert exporter.written == 1
        monkeypatch.setenv("PASSWORD", "wrong")
        with pytest.raises(OperatorError, match="Authorization"):
            run(link.exporter())


@on(*BROKERS)
@pytest.mark.parametrize(("lost", "before"), [(2, [1, 11]), (3, [1, 11, 111])])
def test_a_message_lost_in_the_middle_or_at_the_end_stops_the_import_there(link, lost, before):
    link.publish(1)
    run(link.importer())
    link.publish(10, 100, 1_000)
    link.server.remove(link.name, lost)
    with pytest.raises(OperatorError, match=r"have expired.*--accept-gap"):
        run(link.importer())
    assert link.imported() == before and link.cluster.logged == []
    run(link.importer(accept_gap=True))

    assert link.imported()[-1] == 1_111 - 10**lost and "have expired" in link.cluster.logged[0]


@on(*BROKERS)
def test_messages_that_expire_before_the_import_or_after_being_imported_leave_no_gap(
    link, tmp_path
):
    link.publish(5, 5)
    for cents in (1, 10, 100):
        link.server.expire(link.name)
        link.publish(cents)
        run(link.importer(dead_letter_file=DeadLetterFile(tmp_path / "letters")))

    assert link.imported() == [1, 11, 111] and link.cluster.logged == []


@on("nats")
@pytest.mark.parametrize("retention", ["workqueue", "interest"])
def test_a_source_that_deletes_on_delivery_is_refused(link, retention):
    link.server.create(link.name, retention=retention)
    with pytest.raises(OperatorError, match=f"{retention} retention.*limits retention"):
        run(link.importer())


@on("nats")
def test_the_limits_of_a_source_are_reported_at_startup(link):
    link.server.create(link.name, max_msgs_per_subject=2, max_age=600)
    run(link.importer())

    assert link.cluster.logged[0].endswith("it has max_age, max_msgs_per_subject.")


@pytest.mark.campaign
@on("nats")
def test_large_messages_are_read_in_several_pulls(link):
    link.publish(*[pay(1).ljust(900_000)] * 12)
    run(link.importer())

    assert link.imported() == [*range(1, 13)]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@on("nats", "postgresql", "file")
def test_an_event_that_the_sink_rejects_is_reported_after_earlier_ones_are_written(link):
    def format(event):
        return {"cents": event.message.cents, "more": "x" * size * (event.message.cents == 6)}

    size = 1 if isinstance(link.server, SERVERS["postgresql"]) else 5 << 20
    run(link.exporter())
    if size == 1:
        link.server.call(f"ALTER TABLE {link.name} ADD CHECK (fields->>'more' = '')")
    link.emit(9)
    position = link.cluster.fold.events[5].position
    with pytest.raises(OperatorError, match=rf"cannot take .* --after {position[0]}\.0\.1"):
        run(first := link.exporter(format))
    run(second := link.exporter(format, after=position))

    assert (first.written, second.written, link.server.count(link.name)) == (5, 3, 8)


@on("nats")
@pytest.mark.parametrize("is_killed", [False, True])
def test_an_export_to_a_work_queue_resumes_when_its_messages_are_gone(link, is_killed):
    async def main():
        task = asyncio.create_task(exporter.run())
        await until(lambda: exporter.written == 3, task)
        task.cancel()
        await asyncio.wait([task])

    link.server.create(link.name, retention="workqueue")
    link.emit(1)
    run(link.exporter())
    holds = link.cluster.fold.machine.state.streams.holds
    before, exporter = holds["hold"], link.exporter(once=False)
    link.emit(3)
    asyncio.run(main())
    assert holds["hold"].sink_end.sequence == 4
    if is_killed:  # A killed exporter would not have moved its hold.
        holds["hold"] = before
    link.server.expire(link.name)
    link.emit(2)
    run(exporter := link.exporter())

    assert exporter.written == link.server.count(link.name) == 2


@pytest.mark.long
@on("postgresql")
def test_exporters_work_through_pgbouncer_in_transaction_mode(link):
    with PgBouncer(link.server) as link.server:
        run(link.exporter())
        for _ in range(2):
            link.emit(350, "k" * 1_000)  # Enough batches for psycopg to prepare its statements.
            run(link.exporter())
        assert link.server.count(link.name) == 700

    assert link.cluster.logged == []


@on("file")
def test_an_export_stops_although_a_library_has_swallowed_the_cancellation(link):
    def swallowing(event):
        asyncio.current_task().cancel()
        return {}

    async def append(records, after):
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(0)
        return await write(records, after)

    link.emit(1)
    exporter = link.exporter(swallowing, once=False)
    write, exporter.sink.append = exporter.sink.append, append
    with pytest.raises(asyncio.CancelledError):
        run(exporter)


@on("postgresql")
def test_a_refused_login_is_not_retried(link):
    url = link.server.url.replace("test@", "nobody:secret@")
    with pytest.raises(OperatorError, match='role "nobody" does not exist'):
        run(Exporter(link.cluster, stream_at(url, "t"), None, "hold"))


@pytest.mark.campaign
@pytest.mark.later_cases_long
@on("file")
@pytest.mark.parametrize(
    "directives", ["create", "copytruncate\ncompress", "nocreate\ncompress\ndelaycompress"]
)
def test_logrotate_neither_repeats_nor_loses_an_event(link, directives, tmp_path):
    logrotate = shutil.which("logrotate", path=f"{os.environ['PATH']}:/usr/sbin")
    if logrotate is None:
        pytest.skip("needs logrotate")
    config = tmp_path / "logrotate.conf"
    config.write_text(f"{link.path} {{\nrotate 9\nmissingok\n{directives}\n}}\n")
    config.chmod(0o644)

    def rotate():
        subprocess.run([logrotate, "-f", "-s", tmp_path / "state", config], check=True)

    async def main():
        task = asyncio.create_task(exporter.run())
        for count in (2, 4):
            link.emit(2)
            await until(lambda count=count: exporter.written == count, task)
            rotate()
        task.cancel()
        await asyncio.wait([task])

    link.path.parent.chmod(0o700)
    exporter = link.exporter(once=False)
    asyncio.run(main())
    rotate()
    link.emit(1)
    run(link.exporter())

    files = sorted(link.path.parent.glob(f"{link.path.name}*"), reverse=True)
    contents = (
        gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes()
        for file in files
    )
    lines = b"".join(contents).splitlines()
    assert [json.loads(line)["fields"]["cents"] for line in lines] == [1, 2, 3, 4, 5]
    assert link.cluster.logged == []


@on("file")
@pytest.mark.parametrize("date", ["-20270101", "-2027-01-01", ".2027010112", "-1798761600"])
def test_a_rotated_file_may_have_its_date_before_the_extension(link, date):
    link.emit(2)
    run(link.exporter())
    link.path.rename(link.path.with_stem(link.path.stem + date))
    link.path.with_stem(link.path.stem + "-2").write_text("another export\n")
    link.emit(1)
    run(link.exporter())
    assert json.loads(link.path.read_text())["fields"]["cents"] == 3


def rotate_away(path, suffix="", later_s=1):
    """Leave what a quiet week of logrotate leaves: empty files only."""
    path.unlink()
    for name in (path.name, f"{path.name}.1{suffix}"):
        path.with_name(name).touch()
        os.utime(path.with_name(name), (time.time() + later_s,) * 2)


@on("file")
@pytest.mark.parametrize("suffix", ["", ".gz", ".zst"])
def test_a_restarted_export_continues_after_its_events_were_rotated_away(link, suffix):
    link.emit(3)
    run(link.exporter())
    rotate_away(link.path, suffix)
    run(link.exporter())
    link.emit(1)
    run(link.exporter())

    assert link.exported() == [4] and link.cluster.logged == []


@on("file")
def test_a_running_export_knows_its_end_better_than_its_hold(link, monkeypatch):
    async def main():
        task = asyncio.create_task(exporter.run())
        for count in (1, 2):
            link.emit(1)
            await until(lambda count=count: exporter.written == count, task)
        rotate_away(link.path, ".zst")
        link.emit(1)
        await until(lambda: exporter.written >= 3, task)
        task.cancel()
        await asyncio.wait([task])

    monkeypatch.setattr("leftfold.runtime.streams.exporter.RENEW_S", 60)
    exporter = link.exporter(once=False)
    asyncio.run(main())

    assert link.exported() == [3] and link.cluster.logged == []


@pytest.mark.campaign
@on("file")
def test_an_event_between_the_two_steps_of_copytruncate_is_written_again(link):
    async def main():
        task = asyncio.create_task(exporter.run())
        await until(lambda: exporter.written == 1, task)
        os.truncate(link.path, 0)
        await until(lambda: exporter.written == 2, task)
        task.cancel()
        await asyncio.wait([task])

    link.emit(3)
    run(link.exporter())
    rotate_away(link.path, later_s=-1)
    link.emit(1)
    exporter = link.exporter(once=False)
    asyncio.run(main())

    assert link.exported() == [4]


@on("file")
@pytest.mark.parametrize("module", ["gzip", "bz2", "lzma", ZSTD])
def test_events_that_a_compressed_copy_lacks_are_written_again(link, module):
    link.emit(3)
    run(link.exporter())
    copied = link.path.read_bytes()[:-10]
    Path(f"{link.path}.1.gz").write_bytes(import_module(module).compress(copied))
    os.truncate(link.path, 0)
    run(link.exporter())

    assert link.exported() == [3] and link.cluster.logged == []


@on("file")
@pytest.mark.parametrize(
    ("spoil", "cause"),
    [
        (None, "olddir"),
        (lambda _: b"PK", "format is unknown"),
        (lambda lines: gzip.compress(lines)[:-12], "1.gz cannot be read"),
    ],
)
@pytest.mark.parametrize("refills", [False, True])
def test_an_export_stops_unless_it_knows_what_was_saved(link, spoil, cause, refills):
    link.emit(2)
    run(first := link.exporter())
    if spoil:
        Path(f"{link.path}.1.gz").write_bytes(spoil(link.path.read_bytes()))
    link.path.unlink()
    link.emit(1)
    for _ in range(2):
        with pytest.raises(OperatorError, match=cause):
            run(link.exporter())
    run(link.exporter(accept_gap=True) if refills else link.exporter(after=first.position))

    assert link.exported() == ([1, 2, 3] if refills else [3])


def remove_extended_attributes(monkeypatch):
    for name in "getxattr", "setxattr":
        monkeypatch.setattr(os, name, Mock(side_effect=OSError(errno.ENOTSUP, "not supported")))


@on("file")
@pytest.mark.parametrize("has_attributes", [False, True])
@pytest.mark.parametrize("was_copied", [False, True])
def test_a_restarted_export_knows_whether_copytruncate_lost_its_only_lines(
    link, was_copied, has_attributes, monkeypatch
):
    link.emit(3)
    run(link.exporter())
    rotate_away(link.path, later_s=-1)
    if not has_attributes:
        remove_extended_attributes(monkeypatch)
    link.emit(1)
    run(link.exporter())
    os.truncate(link.path, 0)
    if was_copied:  # And that copy has been rotated away since.
        os.utime(f"{link.path}.1", (time.time() + 1,) * 2)
    link.emit(1)
    run(link.exporter())

    assert link.exported() == ([5] if was_copied else [4, 5]) and link.cluster.logged == []


@on("file")
def test_an_export_that_could_note_nothing_stops_beside_empty_rotated_files(link, monkeypatch):
    remove_extended_attributes(monkeypatch)
    link.emit(1)
    run(link.exporter())
    rotate_away(link.path)
    monkeypatch.setattr(os, "access", lambda *_: False)  # Root may write to any directory.
    with pytest.raises(OperatorError, match="notifempty"):
        run(link.exporter())


@on("file")
def test_a_file_is_refilled_in_an_emptied_directory(link):
    link.emit(2)
    run(link.exporter())
    link.path.rename(f"{link.path}.1")
    link.emit(1)
    run(link.exporter())
    for path in link.path.parent.iterdir():
        path.unlink()
    run(link.exporter())

    assert link.exported() == [1, 2, 3] and "It is refilled" in link.cluster.logged[0]


@on("file")
def test_a_new_export_beside_empty_rotated_files_gets_every_event(link):
    run(link.exporter())
    rotate_away(link.path)
    link.emit(2)
    run(link.exporter())

    assert link.exported() == [1, 2] and link.cluster.logged == []


@on("file")
@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_hold_outlasts_its_days_while_the_exporter_waits_for_the_sink(
    link, monkeypatch, is_restarted
):
    def hold():
        return link.cluster.fold.ask_system(ReadOverview()).holds["hold"]

    async def main():
        task = asyncio.create_task(exporter.run())
        if not is_restarted:
            await until(lambda: exporter.written == 1, task)
        with pytest.MonkeyPatch.context() as outage:
            for method in ("open", "end"):
                outage.setattr(exporter.sink, method, AsyncMock(side_effect=OSError("it is down")))
            link.emit(10)
            for _ in range(4):
                renewed_ns = hold().renewed_ns
                link.cluster.fold.advance(timedelta(days=3))
                await until(lambda before=renewed_ns: hold().renewed_ns > before, task)
        await until(lambda: len(link.lines()) == 12, task)
        task.cancel()
        await asyncio.wait([task])

    monkeypatch.setattr("leftfold.runtime.streams.exporter.STALLED_S", 0.01)
    link.emit(1)
    run(link.exporter())
    link.emit(1)
    exporter = link.exporter(once=False)
    asyncio.run(main())

    assert link.exported() == list(range(1, 13)) and not hold().dropped


@pytest.mark.long
def test_export_and_import_survive_losing_the_nats_stream_leader(tmp_path):
    def parse(data):
        return "bob", ledger.PayIn(1)

    ports, servers = free_ports("127.0.0.1", 6), {}
    routes = ", ".join(f'"nats://127.0.0.1:{port}"' for port in ports[3:])
    with contextlib.ExitStack() as running:
        for name, port, route in zip("abc", ports, ports[3:], strict=False):
            (tmp_path / name).mkdir()
            servers[name] = Nats(tmp_path / name, port)
            with (tmp_path / name / "nats.conf").open("a") as config:
                config.write(
                    f'server_name: {name}\ncluster {{ name: all, listen: "127.0.0.1:{route}", routes: [{routes}] }}\n'
                )
            running.enter_context(servers[name])
        for server in servers.values():
            wait_until(
                lambda server=server: server.cluster_size() == 3, "the servers know each other"
            )
        link = Link(servers["a"])
        address = ",".join(server.url for server in servers.values())
        link.stream = lambda readable=False: stream_at(address, link.name, readable=readable)
        target = Link(servers["a"])
        target.stream = link.stream
        link.emit(3)
        run(link.exporter())
        run(target.importer(parse))
        info = servers["a"].call(lambda js: js.stream_info(link.name))
        servers[info.cluster.leader].kill()
        link.emit(3)
        run(link.exporter())
        run(target.importer(parse))

    assert info.config.num_replicas == 3 and target.imported() == [1, 2, 3, 4, 5, 6]


def wire(east, *amounts):
    for cents in amounts:
        east.fold.at(sharded_shop.Account, "east/ann").wire("west/bob", cents)


def export_posts(east, stream, **options):
    exporter = Exporter(
        east, stream, PostRecords("east", "west"), "posts to west", once=True, **options
    )
    run(exporter)
    return exporter.written


def test_an_exported_post_shows_its_key(tmp_path):
    east = FoldedCluster(sharded_shop.app)
    wire(east, 1)
    export_posts(east, stream_at(str(tmp_path / "posts"), ""))

    assert '"key":"west/bob"' in (tmp_path / "posts").read_text()


@on(*BROKERS)
def test_an_import_of_posts_does_not_begin_after_a_gap_by_itself(link):
    east = FoldedCluster(sharded_shop.app)
    wire(east, 1, 2)
    export_posts(east, link.stream())
    link.server.expire(link.name)
    wire(east, 3)
    export_posts(east, link.stream())
    with pytest.raises(OperatorError, match=r"first 2 posts .*--accept-gap"):
        run(link.importer())
    importer = link.importer(accept_gap=True)
    run(importer)

    assert importer.taken == 1


@on("file")
def test_a_new_stream_of_posts_says_that_it_lacks_only_exported_ones(link, tmp_path):
    east = FoldedCluster(sharded_shop.app, limits=FEW, strict=False)
    wire(east, *range(50))
    export_posts(east, stream_at(str(tmp_path / "old"), ""))
    wire(east, *range(30))
    with pytest.raises(OperatorError, match=r"all exported before.*--accept-gap"):
        export_posts(east, link.stream())

    assert 30 <= export_posts(east, link.stream(), accept_gap=True) < 80


@pytest.mark.long
def test_a_hold_with_unsent_posts_is_released_only_with_consent(monkeypatch, capsys, tmp_path):
    def send(_, request):
        return east.fold.ask_system(request)

    east, client = FoldedCluster(sharded_shop.app), SimpleNamespace(ask=send, query=send)
    monkeypatch.setattr(command, "system_client", lambda _: contextlib.nullcontext(client))
    release = functools.partial(command.streams, connect="in memory", release="posts to west")
    wire(east, 1)
    export_posts(east, stream_at(str(tmp_path / "posts"), ""))
    release()
    wire(east, 2, 3)
    with pytest.raises(OperatorError, match=r"2 unsent posts.*--drop-posts"):
        release()
    release(drop_posts=True)

    assert "Gave up 2 unsent posts" in capsys.readouterr().err
    assert not east.fold.machine.state.streams.holds
