"""Generated handlers do on the machine what they do on plain Python objects, through rollbacks and
restores. Wherever the two would differ, the command fails, and it fails for nothing else."""

import re
import warnings
from collections import Counter
from random import Random

import pytest
from campaign_length import fresh_seeds, rounds
from generated_handlers import Desk, Twin, app, mutable_objects, picture, source

from leftfold import ActorFailed, Folded, Rejected
from leftfold.actors.machine.machine import Machine

DEPTH = 2
each_version = pytest.mark.parametrize("rules", [16, 17])


def outcome(run, seed):
    """The reply or the class of the exception, and the codes of what the author was told."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        told = set()
        try:
            result = run(seed, DEPTH)
        except ActorFailed as failure:
            result, told = type(failure.__cause__), {"A111"} & {failure.text[:4]}
        except (Rejected, LookupError, ValueError, TypeError, AttributeError) as error:
            result = type(error)
    return result, told | {each.message.code for each in caught}


def is_shared(twin):
    objects = mutable_objects(twin)
    return len({*map(id, objects)}) < len(objects)


def has_wrong_value(twin):
    """Whether it has a float, a set, a subclass, or a special container where none is declared."""
    special = r"0\.5|LimitOrder|Counter|OrderedDict|Leg|'\{|'set\(|deque\w+|defaultdict\[1?\]"
    return re.findall(special, str(picture(twin))) != re.findall(special, str(picture(Desk())))


def would_change(twin):
    return twin.gauge.level < 0 or is_shared(twin) or has_wrong_value(twin)


def restored(machine, **options):
    return Machine.restore(app, machine.limits, machine.seed, machine.snapshot(), **options)


def compare(seed, count, rules):
    rng, fold, totals = Random(seed), Folded(app, rules=rules), Counter()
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
        is_same = (result, picture(desk)) == (expected, picture(twin))
        if "A111" in told:
            assert would_change(twin), where
        else:
            # From version 17 on, shared objects and subclasses are stored as they are.
            assert is_same and (rules >= 17 or not would_change(twin)), where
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
@pytest.mark.later_cases_long
@each_version
def test_a_command_fails_exactly_where_it_would_differ(rules):
    totals = sum((compare(seed, 40, rules) for seed in range(8)), Counter())

    assert totals["same"] > 50 and all(totals[kind] for kind in (Rejected, "A111"))


@pytest.mark.long
@each_version
def test_the_same_for_many_seeds(rules):
    for seed in fresh_seeds(rounds(120)):
        compare(seed, 40, rules)
