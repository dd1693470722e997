"""Generated handlers do on the machine what they do on plain Python objects, through rollbacks and
restores. Wherever the two differ, the author has been told, and is told of nothing else."""

import re
import warnings
from collections import Counter
from random import Random

import pytest
from campaign_length import fresh_seeds, rounds
from generated_handlers import Desk, Twin, app, mutable_objects, picture, source

from leftfold import ActorFailed, Folded, Rejected
from leftfold.actors.machine.machine import Machine
from leftfold.testing import StrictViolation

DEPTH = 2


def outcome(run, seed):
    """The reply or the class of the exception, and the codes of what the author was told."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        told = set()
        try:
            result = run(seed, DEPTH)
        except StrictViolation:
            result, told = None, {"strict"}
        except ActorFailed as failure:
            result, told = type(failure.__cause__), {"A111"} & {failure.text[:4]}
        except (Rejected, LookupError, ValueError, TypeError, AttributeError) as error:
            result = type(error)
    return result, told | {each.message.code for each in caught}


def is_shared(twin):
    objects = mutable_objects(twin)
    return len({*map(id, objects)}) < len(objects)


def has_wrong_value(twin):
    """Whether it has a float, a subclass, or a special container where none is declared."""
    special = r"0\.5|LimitOrder|Counter|OrderedDict|Leg|deque\w+|defaultdict\[1?\]"
    return re.findall(special, str(picture(twin))) != re.findall(special, str(picture(Desk())))


def restored(machine, **options):
    return Machine.restore(app, machine.limits, machine.seed, machine.snapshot(), **options)


def compare(seed, count):
    rng, fold, totals = Random(seed), Folded(app), Counter()
    replica, twin = restored(fold.machine), Twin(Desk())
    for _ in range(count):
        number, entries = rng.getrandbits(30), len(fold.log)
        expected, _ = outcome(twin.run, number)
        result, told = outcome(fold.at(Desk, "d").run, number)
        try:
            desk = fold.actor(Desk, "d")
        except KeyError:  # Its creation was rolled back.
            desk = Desk()
        where = f"seed {seed}, told {told}:\n{source(number, DEPTH)}"
        if "strict" in told:  # It has changed the state, and ends a test.
            assert "reminders" in str(picture(twin)), where
            return totals
        is_same = (result, picture(desk)) == (expected, picture(twin))
        if "A111" in told:
            assert has_wrong_value(twin), where
        else:
            assert not has_wrong_value(twin), where
            assert is_same or told & {"W102", "W104", "W105"}, where
            assert ("W101" in told) == is_shared(twin) or "W102" in told, where
            assert not is_same or not told & {"W102", "W104"}, where
        totals.update(told or [result if isinstance(result, type) else "same"])
        # The fast path gives the same outputs, whenever either machine has been restored.
        for index, entry in enumerate(fold.log[entries:], entries + 1):
            assert replica.apply_entry(index, entry.time_ns, entry.kind, entry.body) == entry.egress
        if rng.random() < 0.1:
            assert replica.state_digest() == fold.machine.state_digest(), where
            if rng.random() < 0.5:
                replica = restored(replica)
            else:
                fold.machine = restored(fold.machine, strict=True)
        if told:
            twin = Twin(desk)
    return totals


@pytest.mark.campaign
def test_every_difference_is_one_that_the_author_was_told_about():
    totals = sum((compare(seed, 40) for seed in range(8)), Counter())

    assert totals["same"] > 50 and all(totals[kind] for kind in (Rejected, "A111", "W101"))


@pytest.mark.long
def test_the_same_for_many_seeds():
    for seed in fresh_seeds(rounds(120)):
        compare(seed, 40)
