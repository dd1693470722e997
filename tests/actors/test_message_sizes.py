"""One limit holds for every kind of message, and large messages share bounds in bytes."""

import asyncio
import json

import pytest
from articles import (
    LIMIT,
    SIZES,
    VALUE_BYTES,
    Article,
    Fetch,
    Notify,
    app,
    checksum,
    text_for,
)
from samples.releases import frozen_verdicts  # noqa: F401 (a fixture)
from services.external_services import FoldedCluster

from leftfold import App, Folded, GaveUp
from leftfold.actors.limits import Limits
from leftfold.actors.machine import session_slots, transaction_context
from leftfold.actors.machine_state import timers
from leftfold.actors.protocol.slot_layout import EntryKind, Status
from leftfold.actors.testing import slots_of
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.importer import Importer
from leftfold.runtime.streams.records import EventRecords, MessageReader, PostRecords
from leftfold.runtime.streams.stream import stream_at
from leftfold.testing import CommandFailed

pytestmark = pytest.mark.filterwarnings("ignore:.*W501")

MIB = 1 << 20
OUTPUTS = "event", "private event", "timer", "send", "job", "effect", "post"
each_size = pytest.mark.parametrize("size", SIZES)
each_path = pytest.mark.parametrize("strict", [True, False], ids=["python", "c"])


def seen_by(fold):
    """The checksums of all texts that have arrived, once nothing is pending."""
    fold.advance(seconds=1)
    fold.run_jobs()
    for effect in fold.effects:
        fold.finish(effect, checksum(effect.text))
    emitted = [checksum(event.message.text) for event in fold.events]
    return fold.at(Article, "a").checksums() + emitted


def started(**options):
    fold = Folded(app, **options)
    fold.at(Article, "a").produce("event", 100, times=0)
    return fold, fold.at(Article, "a")


@each_path
@each_size
@pytest.mark.parametrize("way", ["take", "measure"])
def test_arguments(way, size, strict):
    fold, article = started(strict=strict)
    call, text = getattr(article, way), text_for(size, size)
    if size <= LIMIT:
        assert call(text) == checksum(text)
    else:
        with pytest.raises(CommandFailed, match=f"{size} bytes, and {LIMIT} are allowed: send"):
            call(text)
        assert seen_by(fold) == []


@each_path
@each_size
@pytest.mark.parametrize("way", [*OUTPUTS[:-1], "ask"])
def test_what_a_handler_produces(way, size, strict):
    fold, article = started(strict=strict)
    if size <= LIMIT:
        article.produce(way, size, size)
        assert seen_by(fold) == [checksum(text_for(size, size))]
    else:
        with pytest.raises(CommandFailed, match=f"{size} bytes, {LIMIT} are allowed: keep"):
            article.produce(way, size, size)
        assert seen_by(fold) == []


@each_path
@each_size
def test_a_command_is_applied_whatever_the_size_of_its_reply(size, strict):
    fold, article = started(strict=strict)
    text = text_for(size, size, VALUE_BYTES)
    if size <= LIMIT:
        assert article.reply(size, size) == text
    else:
        with pytest.raises(CommandFailed, match=f"the reply has {size} bytes"):
            article.reply(size, size)
    assert seen_by(fold) == [checksum(text)]


@each_size
def test_results(size):
    fold, article = started()
    article.produce("result", size, size)
    text = text_for(size, size, VALUE_BYTES)
    if size <= LIMIT:
        fold.finish(Fetch(size, size), text)
        assert seen_by(fold) == [checksum(text)]
    else:
        with pytest.raises(ValueError, match=f"{size} bytes, {LIMIT} are allowed"):
            fold.finish(Fetch(size, size), text)


def export(cluster, path, records, hold):
    asyncio.run(Exporter(cluster, stream_at(str(path), "s"), records, hold, once=True).run())


def import_into(cluster, path):
    """Returns the reasons of the dead letters."""
    reader = MessageReader(app)
    asyncio.run(
        Importer(cluster, stream_at(str(path), "s", readable=True), reader, "in", once=True).run()
    )
    return [each.reason for each in cluster.fold.machine.state.streams.sources["in"].dead_letters]


def test_imports(tmp_path):
    path, cluster = tmp_path / "in.jsonl", FoldedCluster(app)
    texts = {size: text_for(size, size) for size in (*SIZES, 100)}
    lines = (
        {"key": "a", "message": "Article.take", "fields": {"text": each}} for each in texts.values()
    )
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))
    reasons = import_into(cluster, path)
    assert seen_by(cluster.fold) == [checksum(texts[size]) for size in texts if size <= LIMIT]
    assert [str(LIMIT) in reason for reason in reasons] == [True for s in texts if s > LIMIT]


def test_exports(tmp_path):
    path, cluster = tmp_path / "out.jsonl", FoldedCluster(app)
    for seed in range(4):
        cluster.fold.at(Article, "a").produce("event", LIMIT, seed)
    export(cluster, path, EventRecords(app, None), "out")
    exported = [json.loads(line)["fields"]["text"] for line in path.read_bytes().splitlines()]
    assert exported == [text_for(LIMIT, seed) for seed in range(4)]


@pytest.mark.parametrize("is_returned", [False, True])
def test_posts_with_the_longest_keys(tmp_path, is_returned):
    key, there, back = "k" * 1024, tmp_path / "there.jsonl", tmp_path / "back.jsonl"
    west, east = FoldedCluster(app), FoldedCluster(app, limits=Limits(actors_max=1))
    if is_returned:
        east.fold.at(Article, "the only one").take("")
    west.fold.at(Article, key).produce("post", LIMIT)
    with pytest.raises(CommandFailed, match=f"{LIMIT} are allowed"):
        west.fold.at(Article, key).produce("post", LIMIT + 1)
    export(west, there, PostRecords("west", "east"), "posts to east")
    assert import_into(east, there) == []
    if is_returned:
        export(east, back, PostRecords("east", "west"), "posts to west")
        assert import_into(west, back) == []
    receiver = west if is_returned else east
    assert receiver.fold.at(Article, key).checksums() == [checksum(text_for(LIMIT, 0))]


@each_path
@pytest.mark.parametrize("way", OUTPUTS)
def test_version_12_keeps_its_refusals(way, strict):
    _, article = started(rules=12, strict=strict)
    limit = 49152 if way in ("effect", "post") else 61440
    with pytest.raises(CommandFailed, match=f"has 70000 bytes, {limit} are allowed"):
        article.produce(way, 70_000)
    with pytest.raises(CommandFailed, match="the reply has 70000 bytes"):
        article.reply(70_000, 0)
    with pytest.raises(CommandFailed, match="and 65536 are allowed"):
        article.take("x" * 70_000)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("way", OUTPUTS[:-1])
@pytest.mark.usefixtures("frozen_verdicts")
def test_a_large_output_outlasts_a_rollback_to_version_11(way):
    fold, article = started(rules=11, strict=False)
    fold.upgrade(App(actors=[Article]))
    article.produce(way, LIMIT)
    fold.roll_back()
    assert fold.machine.rules == 11
    assert seen_by(fold) == [checksum(text_for(LIMIT, 0))]


def test_a_limit_that_a_test_has_lowered_stays():
    _, article = started(limits=Limits(message_bytes_max=1_000))
    assert article.reply(LIMIT, 0) == text_for(LIMIT, 0, VALUE_BYTES)
    for way in "event", "effect":
        with pytest.raises(CommandFailed, match="1000 are allowed"):
            article.produce(way, 2_000)


@pytest.mark.later_cases_long
@each_path
@pytest.mark.parametrize("way", OUTPUTS)
def test_the_large_outputs_of_one_command_share_a_bound(way, strict, monkeypatch):
    monkeypatch.setattr(transaction_context, "LARGE_OUTPUTS_BYTES_MAX", MIB)
    _, article = started(strict=strict)
    article.produce(way, 48_000, times=25)  # What was possible before does not count.
    for _ in range(2):
        article.produce(way, 100_000, times=10)
    with pytest.raises(CommandFailed, match=f"at most {MIB} bytes in large.*outputs_per_command"):
        article.produce(way, 100_000, times=11)
    raised = Folded(App(actors=[Article], outputs_per_command_max=20_000), strict=strict)
    raised.at(Article, "a").produce(way, 100_000, times=11)


def test_idle_sessions_keep_only_the_newer_large_replies(monkeypatch):
    monkeypatch.setattr(session_slots, "LARGE_REPLIES_BYTES_MAX", MIB)
    fold, _ = started(strict=False)
    requests = []
    for number, size in enumerate([60_000] + [100_000] * 15):
        caller = f"user {number}"
        fold.at(Article, "b", caller=caller).reply(100_000, 0)  # The next command confirms this.
        requests.append(fold.slot("a", Article.reply(size, 0), caller))
        fold.apply(EntryKind.COMMANDS, requests[-1])
        kept = [reply for each in fold.machine.state.sessions for reply in each.replies]
        assert sum(map(len, kept)) < MIB + 64_000
    repeated = slots_of(fold.apply(EntryKind.COMMANDS, b"".join(requests)))
    small, oldest, *others = (frames.decode(slot).status for slot in repeated)
    assert (small, oldest, others[-7:]) == (Status.OK, Status.ANSWER_FORGOTTEN, [Status.OK] * 7)
    assert len(fold.at(Article, "a").checksums()) == len(requests)
    fold.check_replay(every=13)


@pytest.mark.filterwarnings("ignore:W202")
@pytest.mark.parametrize("way", ["rejected timer", "notice"])
def test_large_dropped_items_displace_none(way, monkeypatch):
    monkeypatch.setattr(timers, "LARGE_DROPPED_BYTES_MAX", MIB // 2)
    fold, article = started(strict=False)
    for size in 40_000, 200_000, 210_000, 220_000, 230_000:
        article.produce(way, size)
        fold.advance(seconds=1)
        if way == "notice":
            fold.finish(Notify(text_for(size, 0)), GaveUp())
    kept = [round(len(item.timer.body), -3) for item in fold.machine.state.timers.all_dropped()]
    assert kept == [40_000, 200_000, 210_000, 220_000, 230_000]
