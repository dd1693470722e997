"""Operators get exact counts of failures, and tracebacks at a limited rate."""

import pytest
from shaky_bank import Deposit, Transfer, app

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query
from leftfold.runtime.logic.failure_reports import (
    REPORT_NS,
    TRACEBACK_NS,
    FailureReports,
    failure_lines,
)
from leftfold.tools.replicas.event_text import traceback_text


class Bank:
    """A machine and its failure reports, on a simulated clock."""

    def __init__(self):
        self.fold, self.now_ns, self.sent = Folded(app, strict=False), 0, []
        self.reports = FailureReports(self.sent.append, lambda: self.now_ns)

    def fail(self, command=Deposit(5, "bug")):  # noqa: B008
        with pytest.raises(ActorFailed):
            self.fold.ask("a", command)

    def poll(self, after_ns=0):
        self.now_ns += after_ns
        self.reports.poll(self.fold.machine)

    def sent_as(self, name):
        return [report[name] for report in self.sent if name in report]


def test_a_failure_is_reported_with_its_traceback_and_the_command_to_debug_it():
    bank = Bank()
    bank.fail()
    bank.poll()

    first, header, *frames, error, command = traceback_text(
        *bank.sent_as("handler_failed"), "data"
    ).splitlines()
    assert first == "Account.deposit failed at 3.0, for Account 'a', and was rolled back."
    assert header.startswith("The handler's stack") and frames[0].endswith("in Account.deposit")
    assert "raise IndexError" in frames[-1] and error == "IndexError: with 5 cents (A101)"
    assert command.endswith("leftfold replay data --to 3.0 --pdb")
    assert not bank.reports.is_pending(bank.fold.machine)


def test_a_flood_of_failures_is_counted_exactly_and_hides_no_other_handler():
    bank = Bank()
    for _ in range(50):
        bank.fail()
        bank.poll()
    bank.fail(Transfer(["b"], 1, "bug"))
    bank.poll()
    assert len(bank.sent_as("failures")) == 1
    bank.poll(REPORT_NS)

    assert list(failure_lines(bank.sent_as("failures")[-1])) == [
        "Account.transfer failed once, at 53.0: IndexError: with -1 cents (A101)",
        "Account.deposit failed 50 times, last at 52.0: IndexError: with 5 cents (A101)",
    ]
    bank.fail()
    bank.poll(TRACEBACK_NS)
    assert [(report["handler"], report["count"]) for report in bank.sent_as("handler_failed")] == [
        ("Account.deposit", 1),
        ("Account.transfer", 1),
        ("Account.deposit", 51),
    ]


class Wallet(Actor[str]):
    @command
    def open(self) -> None: ...

    @query
    def share(self, people: int) -> int:
        if people < 0:
            raise Rejected("nobody")
        return 100 // people


def test_failed_queries_are_counted_and_explained_once_a_minute():
    bank = Bank()
    bank.fold = Folded(App(actors=[Wallet]), strict=False)
    bank.fold.ask("a", Wallet.open())
    for people in (0, 0, -1, 0):
        with pytest.raises(Rejected if people else ActorFailed):
            bank.fold.query("a", Wallet.share(people))
        assert bank.reports.is_pending(bank.fold.machine) == (people == 0)
        bank.poll(REPORT_NS)

    (warning,) = (line for line in bank.sent_as("warning") if "has failed" in line)
    assert warning.startswith("The query Wallet.share has failed once: A101 ")
    assert "ZeroDivisionError" in warning and "test_failure_reports.py:" in warning
    assert list(failure_lines(bank.sent_as("failures")[-1])) == [
        "The query Wallet.share has failed 3 times: see the replica's output"
    ]


def test_a_replay_is_not_counted_and_a_restore_loses_no_count():
    bank = Bank()
    bank.fail()
    bank.reports.ignore(bank.fold.machine)
    bank.poll()
    assert bank.sent == []

    bank.fail()
    bank.reports.collect(bank.fold.machine)
    bank.fold = Folded(app)
    bank.poll()

    assert bank.sent_as("failures")[-1]["counts"] == {"Account.deposit": 1}
