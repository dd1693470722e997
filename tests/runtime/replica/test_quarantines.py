"""Each quarantined actor is reported to operators once. Reports are rate-limited and name the
newest actors."""

from typing import Any

import pytest
from attrs import evolve
from sample_bank import Account, Misbehave, app

from leftfold.actors.testing import CommandFailed, Folded
from leftfold.runtime.logic.quarantine_reports import (
    NAMED_MAX,
    REPORT_NS,
    QuarantineReports,
)
from leftfold.runtime.metrics.definitions import schema
from leftfold.shm import Counters
from leftfold.tools.replicas.event_text import quarantine_lines


class Bank:
    """A machine whose actors fail one by one, and its quarantine reports, on a simulated clock."""

    def __init__(self, path: Any) -> None:
        Counters.create(path, schema())
        # In later cluster versions, only a divergence causes a quarantine.
        self.folded = Folded(app, rules=5)
        self.now_ns = 0
        self.reports: list[dict[str, Any]] = []
        self.counters = Counters.attach(path, "logic")  # It owns the mapped word.
        self.counter = self.counters.counters["quarantined"]
        self.quarantine_reports = QuarantineReports(
            self.counter,
            lambda fields: self.reports.append(fields["quarantined"]),
            lambda: self.now_ns,
        )

    def poll(self) -> None:
        self.quarantine_reports.poll(self.folded.machine)

    def break_one(self, key: str) -> None:
        with pytest.raises(CommandFailed):
            self.folded.ask(key, Misbehave("raise"))


@pytest.fixture
def bank(tmp_path: Any) -> Bank:
    return Bank(tmp_path / "counters")


def test_a_quarantine_is_reported_once_with_actor_key_handler_position_and_reason(
    bank: Bank,
) -> None:
    bank.poll()
    assert bank.reports == []

    bank.break_one("alice")
    bank.poll()
    bank.now_ns += REPORT_NS
    bank.poll()

    assert [item["count"] for item in bank.reports] == [1]
    assert bank.folded.quarantine(Account, "alice") is not None
    newest = bank.reports[0]["newest"][0]
    position = f"{newest['index']}.{newest['ordinal']}"
    prefix = f"Account 'alice' is quarantined: Account.misbehave failed at {position}: "
    assert list(quarantine_lines(bank.reports[0])) == [
        prefix + "RuntimeError: at <object object at 0x> (A101)"
    ]
    assert bank.counter.value == 1


def test_a_flood_is_reported_once_a_second_and_names_the_newest(bank: Bank) -> None:
    bank.break_one("first")
    bank.poll()
    for number in range(3 * NAMED_MAX):
        bank.break_one(f"k{number}")
        bank.poll()
    assert len(bank.reports) == 1
    bank.now_ns += REPORT_NS
    bank.poll()

    later = bank.reports[1]
    assert (later["count"], later["new"]) == (3 * NAMED_MAX + 1, 3 * NAMED_MAX)
    assert [item["key"] for item in later["newest"]] == [
        f"k{number}" for number in reversed(range(2 * NAMED_MAX, 3 * NAMED_MAX))
    ]
    lines = list(quarantine_lines(later, new=True))
    assert len(lines) == NAMED_MAX + 1
    assert lines[-1] == f"{2 * NAMED_MAX} more actors are quarantined."
    assert list(quarantine_lines(None)) == []


def test_a_changed_code_is_reported_as_neither_a_new_quarantine_nor_the_end_of_one(bank):
    bank.break_one("alice")
    bank.poll()
    quarantined = bank.folded.machine.state.quarantined
    ((owner, quarantine),) = quarantined.items()
    quarantined[owner] = evolve(quarantine, code="A107")
    bank.now_ns += REPORT_NS
    bank.poll()

    _, later = bank.reports
    assert (later["count"], later["new"], later["ended"]) == (1, 0, 0)
    assert next(quarantine_lines(later)).endswith("(A107)")


def test_a_quarantine_that_begins_as_another_ends_is_reported(bank):
    bank.break_one("alice")
    bank.poll()
    bank.folded.machine.state.quarantined.clear()
    bank.break_one("bob")
    bank.now_ns += REPORT_NS
    bank.poll()

    _, later = bank.reports
    assert (later["count"], later["new"], later["ended"]) == (1, 1, 1)
    assert later["newest"][0]["key"] == "bob"


def test_a_new_difference_also_names_the_code_that_it_settles_on(bank: Bank) -> None:
    bank.break_one("alice")
    bank.poll()
    (report,) = bank.reports
    report["newest"][0]["code"] = "A108"
    assert next(quarantine_lines(report, new=True)).endswith(
        "(A107 once all have the leader's state, A108 until then)"
    )
    assert next(quarantine_lines(report)).endswith("(A108)")
