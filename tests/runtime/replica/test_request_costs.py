"""Logic learns what each kind of request costs from the times of whole batches."""

import random

import pytest

from leftfold.actors.post import EncodedCommand
from leftfold.actors.protocol.slot_layout import padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages import operator_requests, web_requests
from leftfold.actors.system_messages.system_requests import (
    REQUESTS,
    SYSTEM,
    FinishEffect,
    ImportMessage,
)
from leftfold.runtime._native import lib
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.replica.request_costs import RequestCosts
from leftfold.runtime.replica.running_command import COSTS_BYTES_MAX

US, MS, SECOND = 10**3, 10**6, 10**9


def command(id, body=b"", version=0):
    return padded(frames.command(id, b"s" * 16, 1, 1, b"", body, version))


def for_caller(id, body, key=b"k"):
    request = operator_requests.AskAs("alice", EncodedCommand("str", key, id, 1, body))
    return command(SYSTEM, encode_body(request), lib.WRAPPER_ASK_AS)


CHEAP, EXPENSIVE = command(1), command(2)


class Logic:
    def __init__(self):
        self.costs, self.now_ns = RequestCosts(memoryview(bytearray(COSTS_BYTES_MAX))), 0

    def run(self, body, time_ns):
        self.costs.applied(1, memoryview(body), self.now_ns, self.now_ns + time_ns)
        self.now_ns += time_ns

    def cost_ns(self, slot):
        return lib.request_cost_ns(self.costs.table, lib.request_kind(slot), self.now_ns)


def test_kinds_that_always_come_together_are_told_apart():
    logic, rng = Logic(), random.Random(1)
    for _ in range(300):
        cheap, expensive = rng.randint(1, 20), rng.randint(1, 3)
        logic.run(cheap * CHEAP + expensive * EXPENSIVE, cheap * 20 * US + expensive * 5 * MS)
    assert logic.cost_ns(EXPENSIVE) == pytest.approx(5 * MS, rel=0.15)
    assert logic.cost_ns(CHEAP) < 200 * US


def test_a_pause_hardly_raises_a_cost_and_a_lasting_change_does():
    logic = Logic()
    logic.run(1000 * CHEAP, MS)
    logic.run(CHEAP, SECOND)
    assert logic.cost_ns(CHEAP) < 4 * MS
    logic.run(200 * CHEAP, 200 * 20 * MS)
    assert logic.cost_ns(CHEAP) == pytest.approx(20 * MS, rel=0.15)


def test_empty_commands_do_not_take_the_blame_for_an_expensive_one():
    logic, empty = Logic(), command(SYSTEM)
    logic.run(CHEAP, 20 * US)
    logic.run(10 * empty + CHEAP, 90 * MS)
    assert logic.cost_ns(empty) < 100 * US and logic.cost_ns(CHEAP) > 20 * MS


def test_after_an_idle_week_a_cheap_method_is_in_doubt_and_an_expensive_one_still_expensive():
    logic = Logic()
    logic.run(10 * EXPENSIVE, 10 * 80 * MS)
    logic.run(10_000 * CHEAP, 10 * MS)
    assert logic.cost_ns(CHEAP) < 2 * US
    logic.now_ns += 7 * 86_400 * SECOND
    assert logic.cost_ns(CHEAP) > MS and logic.cost_ns(EXPENSIVE) > 80 * MS


def test_a_wrapped_command_has_the_kind_of_its_method_whatever_its_arguments():
    methods = [(7, b""), (200, b""), (300, b""), (0, b"Seat.hold\0"), (0, b"Seat.free\0")]
    kinds = [lib.request_kind(for_caller(id, name + b"short")) for id, name in methods]
    assert kinds == [lib.request_kind(for_caller(id, name + 300 * b"x")) for id, name in methods]
    assert len(set(kinds)) == len(methods) and min(kinds) >= lib.OWN_REQUEST_KINDS


def test_a_truncated_wrapper_has_a_kind_too():
    body = for_caller(0, b"Seat.hold\0")[40:]
    for size in range(len(body)):
        kind = lib.request_kind(command(SYSTEM, body[:size], lib.WRAPPER_ASK_AS))
        assert lib.OWN_REQUEST_KINDS <= kind < lib.REQUEST_KINDS


def test_system_requests_have_the_same_numbers_in_c():
    assert REQUESTS[lib.WRAPPER_IMPORT_MESSAGE] is ImportMessage
    assert REQUESTS[lib.WRAPPER_RUN_ONCE] is web_requests.RunOnce
    assert REQUESTS[lib.WRAPPER_TRACK_QUERY] is web_requests.TrackQuery
    assert REQUESTS[lib.WRAPPER_FIND_ACTOR] is web_requests.FindActor
    assert REQUESTS[lib.WRAPPER_ASK_AS] is operator_requests.AskAs
    assert REQUESTS[lib.WRAPPER_QUERY_AS] is operator_requests.QueryAs
    assert REQUESTS[lib.FINISH_EFFECT_REQUEST] is FinishEffect
    assert REQUESTS[lib.SHOW_ANSWER_REQUEST] is operator_requests.ShowAnswer
    assert REQUESTS[lib.SHOW_ANSWER_AS_REQUEST] is operator_requests.ShowAnswerAs
