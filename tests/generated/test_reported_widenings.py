"""The checks report every pair of builds in which the model of access admits someone new."""

import json
from itertools import permutations, product

import pytest
from access_model.apps import BUILDS, CLASSES, METHODS, build, draw_releases
from access_model.model import GUEST, Login, Room, World
from campaign_length import fresh_seeds, rounds

from leftfold.actors.machine.upgrade.predicting.access_changes import widenings, widenings_between
from leftfold.actors.machine.upgrade.predicting.schema_check import to_freeze

CALLERS = GUEST, "owen", "member", "colleague", "staffer", "stranger"


def worlds(rules):
    """The same states for any rules."""
    members = {Room(cls, "owen"): frozenset(["member", "colleague"]) for cls in CLASSES}
    for default_allow, is_night in product(("anyone", "users"), (False, True)):
        yield World(rules, members, frozenset(["staffer"]), default_allow, is_night=is_night)


def rights(world, past):
    """All that anyone may do or see, each after the name that a report has for it. `past` is the
    world in which the retained events were emitted."""
    for cls, caller in product(CLASSES, CALLERS):
        room = Room(cls, "owen")
        for method in METHODS:
            verdicts = {
                "page": world.may_call(Login("", caller, may_write=True), room, method),
                "client": world.may_run(caller, room, method),
                "will": world.may_run_will(caller, room, method, was_present=True),
            }
            yield from ((f"{cls}.{method}", caller, how) for how in verdicts if verdicts[how])
        events = {
            "new": world.emit(room, None, "member"),
            "past": past.emit(room, None, "member"),
            "addressed": world.emit(room, [caller] * bool(caller), "member"),
        }
        for (kind, event), key in product(events.items(), ("owen", None)):
            if world.may_subscribe(caller, Room(cls, key)) and world.may_receive(caller, event):
                yield f"{cls}Said of {cls}", caller, kind, key


def opened(old_rules, new_rules):
    pairs = zip(worlds(old_rules), worlds(new_rules), strict=True)
    gains = ({*rights(new, old)} - {*rights(old, old)} for old, new in pairs)
    return {right[0] for gained in gains for right in gained}


def check_releases(seeds):
    widened = 0
    for seed in seeds:
        releases = draw_releases(seed)
        apps = [build(releases, number).app for number in range(BUILDS)]
        for old, new in permutations(range(BUILDS), 2):
            frozen = json.loads(json.dumps(to_freeze(None, apps[old])))
            app = apps[new].numbered(frozen["ids"])
            report = widenings(frozen, app)
            expected = opened(releases[old], releases[new])

            assert [name for name in expected if name not in " ".join(report)] == [], seed
            assert report == widenings_between(apps[old], app), seed
            for cls in CLASSES:
                assert releases[old][cls] != releases[new][cls] or cls not in " ".join(report), seed
            widened += bool(expected)
    assert widened >= len(seeds)


@pytest.mark.campaign
def test_the_releases_of_the_model_are_reported():
    check_releases(range(rounds(4)))


@pytest.mark.long
def test_fresh_releases_of_the_model_are_reported():
    check_releases(fresh_seeds(rounds(200)))
