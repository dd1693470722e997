"""An error in a report costs only that report, and an app's strangest values cause none."""

import json
import os
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query
from leftfold.actors.protocol.slot_layout import REPLY, Status
from leftfold.runtime.consensus.admin.admin_replies import AdminReplies
from leftfold.runtime.consensus.admin.admin_requests import AdminRequests
from leftfold.runtime.logic import failure_reports
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica.config import ReplicaConfig
from leftfold.runtime.replica.reporting import reporting
from leftfold.runtime.supervisor.child_main import ProcessContext
from leftfold.runtime.supervisor.supervisor import Child, Supervisor
from leftfold.shm import Counters, Schema
from leftfold.tools.replicas.event_text import traceback_text
from leftfold.tools.terminal.background_output import BackgroundOutput

KEY = UUID(int=7)


class Exits(Exception):
    def __str__(self) -> str:
        raise SystemExit(1)


class Endless(Exception):
    def __str__(self) -> str:
        return str(self)


@dataclass
class SoldOut(Rejected):
    """Its `__init__` is generated, and sets no reason."""

    item: str

    def __str__(self) -> str:
        return f"no {self.item} left"


def error_named(name: str) -> Exception:
    return {
        "exits": Exits(),
        "endless": Endless(),
        "huge": ValueError(10**5000),
        "surrogate": ValueError("a\udc80"),
        "sold out": SoldOut("tea"),
        "huge reason": Rejected(10**5000),
        "exiting reason": Rejected(Exits()),
    }[name]


class Order(Actor[UUID]):
    @command
    def open(self) -> None:
        pass

    @command
    def fail(self, name: str) -> None:
        raise error_named(name)

    @query
    def fail_to_read(self, name: str) -> None:
        raise error_named(name)


app = App(actors=[Order], name="orders")


def sent_by_a_process(*reports: dict[str, Any]) -> list[Any]:
    read_end, write_end = os.pipe()
    for report in reports:
        ProcessContext.report(SimpleNamespace(reports=write_end), report)
    os.close(write_end)
    with open(read_end, "rb") as pipe:
        return [json.loads(line) for line in pipe]


def reports_of(fold: Folded) -> list[Any]:
    sent: list[Any] = []
    reports = failure_reports.FailureReports(sent.append)
    reports.poll(fold.machine)
    assert not reports.is_pending(fold.machine)
    return sent_by_a_process(*sent)


@pytest.mark.parametrize("name", ["exits", "endless", "huge", "surrogate"])
def test_any_exception_of_a_handler_is_reported_with_the_actors_key(name):
    fold = Folded(app, strict=False)
    order = fold.at(Order, KEY)
    order.open()
    for call in (order.fail, order.fail_to_read):
        with pytest.raises(ActorFailed, match=type(error_named(name)).__name__):
            call(name)

    text = traceback_text(reports_of(fold)[-1]["handler_failed"], "data")
    assert f"for Order '{KEY}'" in text and text.encode()


@pytest.mark.parametrize(
    ("name", "reason"),
    [("sold out", "no tea left"), ("huge reason", "(no text)"), ("exiting reason", "(no text)")],
)
def test_any_rejection_has_a_reason(name, reason):
    order = Folded(app, strict=False).at(Order, KEY)
    order.open()
    for call in (order.fail, order.fail_to_read):
        with pytest.raises(Rejected) as raised:
            call(name)
        assert raised.value.reason == reason


def test_a_failure_that_cannot_be_described_is_still_counted(monkeypatch, capsys):
    monkeypatch.setattr(failure_reports, "_fields_of", lambda *_: 1 / 0)
    fold = Folded(app, strict=False)
    with pytest.raises(ActorFailed):
        fold.at(Order, KEY).fail("huge")

    assert reports_of(fold) == [
        {"failures": {"counts": {"Order.fail": 1}, "newest": [], "parked": 0}}
    ]
    assert "failure of Order.fail was skipped" in capsys.readouterr().err


def test_a_process_can_report_any_value():
    report = {"warning": [KEY, b"\xff", "\udc80", 16**4000, Exits()]}
    assert sent_by_a_process(report) == [
        {"warning": [str(KEY), "ff", "\\udc80", "0x1" + "0" * 4000, "<Exits>"]}
    ]


def test_the_supervisor_survives_a_bad_report_but_not_a_failure_to_start(tmp_path: Path):
    sentences = []
    config = ReplicaConfig(directory=tmp_path, app="counting:app")
    supervisor = Supervisor(config, lambda _, fields: sentences.append(fields["sentence"]))
    supervisor.listening = True
    read_end, write_end = os.pipe()
    os.write(write_end, b'{"torn\n7\n{"unknown": 1}\n{"notice": "later"}\n{"ready": {}}\n')
    os.close(write_end)
    child = Child("consensus", None, -1, read_end, -1)
    with open(os.devnull) as nothing, pytest.raises(KeyError, match="index"):
        supervisor.children["logic"] = Child("logic", None, -1, nothing.fileno(), -1)
        supervisor._read_reports(child)
    os.close(read_end)
    supervisor.selector.close()

    *lost, later = sentences
    assert later == "later"
    assert [sentence.partition(",")[0] for sentence in lost] == 3 * [
        "A report from consensus was skipped after an error"
    ]


def test_consensus_refuses_a_status_that_it_cannot_make():
    replies = AdminReplies(SimpleNamespace(slot_bytes_max=128))
    feed = SimpleNamespace(fed=0)
    requests = AdminRequests(None, None, None, feed, None, None, None, None, None, replies, None)
    requests.execute(slots.Control(slots.CONTROL_STATUS, bytes(16), 1, b""), digest=0, now_ns=0)

    (answer,) = replies.waiting
    assert REPLY.unpack_from(answer)[7] == Status.REJECTED
    assert answer[REPLY.size :].startswith(b"The status was skipped") and len(answer) == 128


def test_a_line_that_cannot_be_shown_does_not_end_the_output(capsys):
    shown = []
    output = BackgroundOutput(lambda _event, fields, _at_s: shown.append(fields["text"]))
    output.put("broken", {})
    output.put("whole", {"text": "later"})
    output.close()

    assert shown == ["later"]
    assert "A line of output was skipped" in capsys.readouterr().err


def test_a_metric_out_of_range_is_clamped(tmp_path: Path):
    path = tmp_path / "counters"
    Counters.create(path, {"logic": Schema(counters=("low", "high"), histograms=("ns",))})
    with Counters.attach(path, "logic") as logic:
        logic.counters["low"].set(-1)
        logic.counters["high"].add(2**70)
        logic.histograms["ns"].record(-1)

    read = Counters.read(path)["logic"]
    assert read.counters == {"low": 0, "high": 2**64 - 1} and read.histograms["ns"].count == 1


def test_the_guard_survives_its_own_warning_but_lets_an_exit_through():
    with reporting("A report", lambda _: 1 / 0):
        raise Exits
    with pytest.raises(KeyboardInterrupt), reporting("A report"):
        raise KeyboardInterrupt
