"""The checks report every pair of builds in which the model of access admits someone new."""

import json
from itertools import permutations, product

import pytest
from access_model.apps import BUILDS, CLASSES, METHODS, build, draw_releases
from access_model.model import GUEST, RELAYS, Login, Room, World
from campaign_length import fresh_seeds, rounds

from leftfold import Folded
from leftfold.actors.releases.predicting.access_changes import widenings, widenings_between
from leftfold.actors.releases.predicting.schema_check import to_freeze

CALLERS = GUEST, "owen", "member", "colleague", "staffer", "stranger"


def worlds(rules):
    """The same states for any rules."""
    members = {Room(cls, "owen"): frozenset(["member", "colleague"]) for cls in CLASSES}
    for is_night in False, True:
        yield World(rules, members, frozenset(["staffer"]), is_night=is_night)


def rights(world, past):
    """All that anyone may do or see, each after the name that a report has for it. `past` is the
    world in which the retained events were emitted."""
    for cls, caller in product(CLASSES, CALLERS):
        room = Room(cls, "owen")
        for method in (*METHODS, *RELAYS):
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


def opened(first_rules, old_rules, new_rules):
    """What the last of these releases opens. The retained events are those of the first."""
    lines = zip(worlds(first_rules), worlds(old_rules), worlds(new_rules), strict=True)
    gains = ({*rights(new, first)} - {*rights(old, first)} for first, old, new in lines)
    return {right[0] for gained in gains for right in gained}


def is_named(name, report, rules):
    """A method that applies another's guard widens with that guard, which is what a report names."""
    cls, _, method = name.partition(".")
    is_guarded = method in RELAYS and rules[cls].relays == "guarded"
    names = [name, f"{cls}.{RELAYS[method]}"] if is_guarded else [name]
    return any(each in " ".join(report) for each in names)


def check_blame(report, changed_classes, seed):
    """A report names only classes that have changed. If one class emits the event of another, a
    change to either may widen it."""
    text = " ".join(report)
    for owner, emitter in permutations(CLASSES, 2):
        borrowed = f"the event {owner}Said of {emitter}"
        assert borrowed not in text or {owner, emitter} & changed_classes, seed
        text = text.replace(borrowed, "")
    assert {cls for cls in CLASSES if cls in text} <= changed_classes, seed


def freeze(earlier, app):
    return json.loads(json.dumps(to_freeze(earlier, app)))


def check_releases(seeds):
    widened = 0
    for seed in seeds:
        releases = draw_releases(seed)
        apps = [build(releases, number).app for number in range(BUILDS)]
        state = Folded(apps[0]).machine.state
        firsts = [freeze(None, app) for app in apps]
        for first, (old, new) in product(range(BUILDS), permutations(range(BUILDS), 2)):
            if first != old and not any(rules.is_current for rules in releases[first].values()):
                continue  # Only those events depend on more than two builds.
            frozen = firsts[old] if first == old else freeze(firsts[first], apps[old])
            app = apps[new].numbered(frozen["ids"])
            report = widenings(frozen, app)
            expected = opened(releases[first], releases[old], releases[new])

            assert all(is_named(name, report, releases[new]) for name in expected), seed
            changed = {cls for cls in CLASSES if releases[old][cls] != releases[new][cls]}
            check_blame(report, changed, seed)
            if first == old:
                assert report == widenings_between(apps[old], app, state), seed
                widened += bool(expected)
    assert widened >= len(seeds)


@pytest.mark.campaign
def test_the_releases_of_the_model_are_reported():
    check_releases(range(rounds(4)))


@pytest.mark.long
def test_an_unchanged_class_may_borrow_an_event_that_widens():
    check_releases([189990342, 606495321])


@pytest.mark.long
def test_fresh_releases_of_the_model_are_reported():
    check_releases(fresh_seeds(rounds(200)))
