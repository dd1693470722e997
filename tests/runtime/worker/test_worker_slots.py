"""Whatever a group or a class does with its slots, it leaves room for the others."""

from itertools import count

import pytest

from leftfold.actors.system_messages.system_requests import ReadyGroup
from leftfold.runtime.worker import slots as module
from leftfold.runtime.worker.slots import Slots

NUMBERS = count()
HOSTS = [f"host-{number}" for number in range(120)]


def take(slots, *names, id=1, each=100):
    groups = [ReadyGroup(id, name, [str(next(NUMBERS)) for _ in range(each)]) for name in names]
    return [*slots.take(groups)]


def call(slots, host, *paths, each=100):
    groups = [
        ReadyGroup(1, host, [str(next(NUMBERS)) for _ in range(each)], f"#{path}{host}")
        for path in paths
    ]
    return [*slots.take(groups)]


def end(slots, taken, seconds, *, has_failed=False):
    for slot in taken:
        slots.note_duration(slot, seconds, has_failed=has_failed)
        slots.release(slot)


def after_one_attempt_each(slots, hosts, seconds, *, has_failed):
    for host in hosts:
        end(slots, take(slots, host, each=1), seconds, has_failed=has_failed)
    return slots


def test_a_tenant_that_is_alone_leaves_only_a_small_reserve():
    slots = Slots(100, {1: 100}, per_host=2)

    assert [len(take(slots, f"1/{team}")) for team in "abc"] == [90, 5, 3]
    assert slots.full_names() == ["1/a", "1/b", "1/c"]


def test_greedy_tenants_end_up_with_equal_shares():
    slots = Slots(100, {1: 100})
    running = take(slots, "1/a")
    for _ in range(300):
        end(slots, [running.pop(0)], 0.1)
        running += take(slots, "1/a", "1/b", each=3)

    assert [slot.group for slot in running].count("1/b") in range(44, 47)


@pytest.mark.parametrize(("has_failed", "used"), [(True, 50), (False, 90)])
def test_dead_or_slow_hosts_leave_room_for_a_healthy_one(has_failed, used):
    slots = after_one_attempt_each(Slots(100, {1: 100}), HOSTS, 30, has_failed=has_failed)
    running = take(slots, *HOSTS)

    assert len(running) == used and {*slots.full_names()} == {*HOSTS}
    assert not slots.has_more_room([1], HOSTS)
    assert len(take(slots, "healthy", each=5)) == 5
    end(slots, running[:9], 30, has_failed=has_failed)
    assert slots.has_more_room([1], HOSTS)


def test_dead_hosts_leave_room_for_a_slow_one_and_for_another_class():
    slots = after_one_attempt_each(Slots(100, {1: 100, 2: 100}), HOSTS, 30, has_failed=True)
    after_one_attempt_each(slots, ["slow"], 2, has_failed=False)
    take(slots, *HOSTS)

    assert {*slots.full_names()} == {*HOSTS}
    assert len(take(slots, "slow")) > 10 and len(take(slots, "", id=2)) >= 25


def test_a_dead_host_is_still_tried_beside_a_greedy_tenant_and_recovers():
    slots = after_one_attempt_each(Slots(100, {1: 100}), ["1/dead"], 30, has_failed=True)
    take(slots, "1/greedy")
    end(slots, take(slots, "1/dead", each=1), 0.1)

    assert [slot.delay for slot in take(slots, "1/dead", each=1)] == [None]


def test_one_bad_moment_does_not_put_a_host_among_the_dead():
    slots = after_one_attempt_each(Slots(100, {1: 100}), HOSTS, 30, has_failed=True)
    after_one_attempt_each(slots, ["healthy"], 1.1, has_failed=True)
    take(slots, *HOSTS)

    assert take(slots, "healthy")


def test_a_receiver_that_has_its_hosts_share_leaves_a_little_for_the_others():
    slots = Slots(100, {1: 100})

    assert len(call(slots, "host", "slow")) == 50 and slots.full_names() == ["#slowhost"]
    assert len(call(slots, "host", "healthy")) == 10


def test_a_fixed_limit_holds_for_all_receivers_of_a_host():
    slots = Slots(100, {1: 100}, per_host=3)

    assert len(call(slots, "host", *"abcde")) == 3 and "host" in slots.full_names()


@pytest.mark.parametrize("has_failed", [True, False])
def test_dead_or_slow_receivers_leave_room_for_a_healthy_one_on_their_host(has_failed):
    slots = Slots(100, {1: 100})
    for path in range(120):
        end(slots, call(slots, "host", path, each=1), 30, has_failed=has_failed)

    assert len(call(slots, "host", *range(120))) == 50
    assert slots.is_held_back(ReadyGroup(1, "host", [], "#119host"))
    assert not slots.is_held_back(ReadyGroup(1, "host", [], "#healthyhost"))
    assert len(call(slots, "host", "healthy", each=5)) == 5


def test_dead_hosts_whose_urls_never_repeat_leave_half():
    slots = Slots(100, {1: 100})
    for host in HOSTS:
        end(slots, call(slots, host, "first", each=1), 30, has_failed=True)

    assert sum(len(call(slots, host, "second", each=1)) for host in HOSTS) == 50


def test_only_the_latest_slow_groups_are_remembered(monkeypatch):
    monkeypatch.setattr(module, "DELAYS_MAX", 2)
    slots = after_one_attempt_each(Slots(100, {1: 100}), "abc", 30, has_failed=True)

    assert [slot.delay is None for slot in take(slots, *"abc", each=1)] == [True, False, False]


def test_more_classes_than_reserves_share_one():
    slots = Slots(100, dict.fromkeys(range(1, 61), 100))

    assert [len(take(slots, "", id=id)) for id in (1, 2, 3)] == [90, 1, 1]
