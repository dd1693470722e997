"""The model that judges test_whole_deployment.py reports each fault, and only that one."""

import pytest
from attrs import evolve
from visited_site.faults import Statement, faults_in
from visited_site.visits import Call, Seen

FIRST = Call("plain", "a", 1, 2, 1, [])
SECOND = Call("keyed", "b", 3, 4, 2, [])
QUERY = Call("query", "q", 5, 6, [2, 0], [])
UNANSWERED = Call("plain", "c", 7, 8, None, ["502"])
BOTH = ["a", "b"]


def faults(
    calls=(FIRST, SECOND, QUERY),
    deposits=BOTH,
    events=None,
    shown=None,
    troubles=(),
    attempts=(("a", "1"), ("b", "2"), ("b", "2")),
    receipts=BOTH,
    lost_s=10,
):
    page = [shown or len(deposits), 0]
    seen = Seen([*calls], {"page": events or deposits}, {"page": page}, [*troubles])
    return [*faults_in(seen, Statement(deposits, receipts), [*attempts], lost_s)]


@pytest.mark.parametrize(
    ("changes", "fault"),
    [
        ({"calls": [FIRST, SECOND, UNANSWERED]}, "failed requests"),
        ({"calls": [FIRST, evolve(SECOND, failures=["503"])]}, "failed requests"),
        ({"calls": [FIRST, evolve(SECOND, answer=None)], "lost_s": 0}, "failed requests"),
        (
            {"calls": [FIRST, SECOND, evolve(UNANSWERED, way="page")], "lost_s": 0},
            "failed requests",
        ),
        (
            {"calls": [FIRST, evolve(SECOND, answer=3)], "deposits": [*BOTH, "b"]},
            "commands that ran twice",
        ),
        ({"calls": [FIRST]}, "commands that nobody sent"),
        ({"calls": [FIRST, SECOND], "deposits": ["a"]}, "lost commands"),
        ({"deposits": ["b", "a"]}, "wrong replies"),
        ({"calls": [FIRST, SECOND, evolve(QUERY, answer=[1, 0])]}, "stale answers"),
        ({"events": ["b"]}, "readers with other events"),
        ({"events": ["a", "a", "b"]}, "readers with other events"),
        ({"troubles": ["gap"]}, "errors and gaps of readers"),
        ({"shown": 1}, "pages that are behind"),
        ({"attempts": [("a", "1")]}, "effects that never ran"),
        ({"attempts": [("a", "1"), ("b", "2"), ("b", "3")]}, "effects with several keys"),
        ({"receipts": ["a"]}, "lost results of effects"),
        ({"receipts": [*BOTH, "a"]}, "repeated results of effects"),
    ],
)
def test_each_fault_is_found(changes, fault):
    assert faults(**changes) == [fault]


def test_an_http_command_may_fail_once_a_machine_is_lost():
    repeated = evolve(SECOND, failures=["502"])

    assert faults() == []
    assert faults(calls=[FIRST, repeated, QUERY, UNANSWERED], lost_s=3) == []
