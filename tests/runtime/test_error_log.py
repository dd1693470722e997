"""A tracker gets each kind of failure without its variables, and cannot hold up whoever reports it."""

import gc
import logging
import subprocess
import sys
import threading
import traceback
import uuid

import pytest
from processes.replica import wait_until

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.runtime import error_log
from leftfold.runtime.error_log import ALIKE_MAX, LOGGER, ErrorLog, ErrorReport


def report(handler, message="why"):
    stack = ("shop.py", 3, "Cart.add"), ("prices.py", 9, "look_up")
    return ErrorReport(f"tracked.{handler}", "shop", "NoPrice", message, stack, {"position": "4.0"})


class Tracker(logging.Handler):
    def __init__(self):
        super().__init__()
        self.records, self.then = [], lambda: None

    def emit(self, record):
        if record.leftfold_handler.startswith("tracked."):  # Not those of an earlier test's worker.
            self.records.append(record)
            self.then()

    def wait_for(self, count):
        wait_until(lambda: len(self.records) >= count, f"{count} records")
        return [record.leftfold_handler.removeprefix("tracked.") for record in self.records]


@pytest.fixture
def tracker(monkeypatch):
    tracker = Tracker()
    monkeypatch.setattr(logging.getLogger(LOGGER), "handlers", [tracker])
    monkeypatch.setattr(logging.getLogger(LOGGER), "disabled", False)
    monkeypatch.setattr(error_log, "PAUSE_S_MAX", 0)
    return tracker


def test_a_record_has_the_frames_but_no_variables_or_passwords(tracker):
    ErrorLog().add(report("add", "db://ann:secret@localhost"))
    tracker.wait_for(1)

    (record,) = tracker.records
    assert logging.Formatter("%(message)s at %(leftfold_position)s").format(record).split("\n") == [
        "tracked.add failed at 4.0",
        "Traceback (most recent call last):",
        '  File "shop.py", line 3, in Cart.add',
        '  File "prices.py", line 9, in look_up',
        "shop.NoPrice: db://...@localhost",
    ]
    assert not any(frame.f_locals for frame, _ in traceback.walk_tb(record.exc_info[2]))


def test_a_lone_surrogate_is_escaped(tracker):
    ErrorLog().add(report("add", "a\udc80"))
    tracker.wait_for(1)
    assert str(tracker.records[0].exc_info[1]) == "a\\udc80"


def test_the_queue_is_bounded_and_keeps_room_for_a_rare_bug(tracker, monkeypatch):
    monkeypatch.setattr(error_log, "WAITING_MAX", ALIKE_MAX + 1)
    recovered, warnings = threading.Event(), []
    tracker.then, log = recovered.wait, ErrorLog(warnings.append)
    log.add(report("first"))
    tracker.wait_for(1)
    for number, name in enumerate([*["frequent"] * 1000, "rare", "lost", "lost"]):
        log.add(report(name, str(number)))
    recovered.set()

    assert tracker.wait_for(ALIKE_MAX + 2) == ["first", *["frequent"] * ALIKE_MAX, "rare"]
    assert len(warnings) == 1 and "11 are already waiting" in warnings[0]


def test_a_tracker_that_raises_still_gets_the_next_report(tracker):
    warnings = []
    tracker.then, log = sys.exit, ErrorLog(warnings.append)
    for count in 1, 2:
        log.add(report("add"))
        tracker.wait_for(count)

    assert len(warnings) == 1 and "logging raised SystemExit" in warnings[0]


def test_a_frequent_bug_leaves_no_classes_for_a_full_collection(tracker):
    """Logic never runs one."""
    log, tracker.then = ErrorLog(), lambda: gc.collect(1)
    for _ in range(5):
        log.add(report("add"))
    tracker.wait_for(5)

    assert [cls.__name__ for cls in Exception.__subclasses__()].count("NoPrice") == 1


def test_a_tracker_takes_no_part_in_the_command_that_it_interrupts(tracker):
    began, ended, event_ids = threading.Event(), threading.Event(), []

    class Cart(Actor[int]):
        @command
        def add(self) -> None:
            began.set()
            ended.wait()
            raise Rejected("as usual")

    def track():
        began.wait()
        try:
            event_ids.append(uuid.uuid4())
        finally:
            ended.set()

    fold, tracker.then = Folded(App(actors=[Cart]), strict=False), track
    ErrorLog().add(report("add"))
    tracker.wait_for(1)
    with pytest.raises(Rejected, match="as usual"):
        fold.at(Cart, 1).add()

    assert len(event_ids) == 1


WITH_SENTRYS_LOGGING = """
import logging, threading, sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from leftfold.runtime.error_log import LOGGER, ErrorLog, ErrorReport

class Printing(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            print(event.get("logger"), flush=True)

integrations = [LoggingIntegration(event_level=logging.ERROR)]
sentry_sdk.init(
    "http://key@127.0.0.1/1",  # The transport only prints.
    transport=Printing,
    integrations=integrations,
    auto_enabling_integrations=False,
)
log = ErrorLog()
for _ in range(2):
    log.add(ErrorReport("Cart.add", "builtins", "KeyError", "pear", (("shop.py", 3, "add"),), {}))
for thread in threading.enumerate():
    if thread.name == LOGGER:
        thread.join()
"""


@pytest.mark.long
def test_a_sentry_that_listens_to_logging_gets_no_repeat():
    printed = subprocess.check_output([sys.executable, "-c", WITH_SENTRYS_LOGGING], text=True)
    assert printed.split() == [LOGGER] * 2
