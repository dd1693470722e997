"""One seed: runs its app on a cluster, repeats the requests on a `Folded`, and compares the states."""

import random
from collections import Counter
from contextlib import suppress
from difflib import unified_diff

from simulated_cluster import build_of
from simulated_cluster.checks import require

from leftfold import Folded, Rejected
from leftfold.actors.clock.instants import datetime_of
from leftfold.actors.machine_state.pending_effects import EFFECT

from .apps import KEYS, draw_app
from .requests import Batch, Command, LogReader, journal_of
from .running import Workload, draw_cluster

DIFFERENT_LINES_MAX = 30


def compare(seed):
    """Raises Violation if the states differ. Returns counts of what the seed has covered."""
    rng = random.Random(f"comparison {seed}")
    source = draw_app(rng)
    build = build_of(source.text)
    with draw_cluster(build, rng, seed) as cluster:
        workload = Workload(cluster, source.commands, rng)
        leader = workload.run()
        steps = LogReader(leader, source.waits, workload.applied_ns, workload.sent_ns).read()
        batches = [step for step in steps if isinstance(step, Batch)]
        overtaking = [batch for batch in batches if batch.lines_before is not None]

        # In an app that waits, `Folded` lets no request overtake, not even where a cluster may.
        app = build.impatient_app if overtaking else build.app
        fold = Folded(app, now=datetime_of(steps[0].time_ns), strict=False)
        for step in steps:
            _repeat(step, fold, build)
        fold.advance(ns=leader.machine.state.time_ns - fold.time_ns)

        expected, found = _state_of(leader.machine, build), _state_of(fold.machine, build)
        difference = [*unified_diff(expected, found, "the cluster", "Folded", lineterm="")]
        require(not difference, "\n".join(difference[:DIFFERENT_LINES_MAX]))
    return Counter(
        requests=sum(len(batch.requests) for batch in batches),
        timers=sum(".timer_" in line for line in expected),
        runs=sum(".run_" in line for line in expected),
        results=sum(".errand_ended" in line for line in expected),
        given_up=sum(".wish_ended" in line for line in expected),
        visits=sum(" was visited " in line for line in expected),
        overtaking_batches=len(overtaking),
    )


def _repeat(step, fold, build):
    wait_ns = step.time_ns - fold.time_ns
    if not isinstance(step, Batch):
        fold.outage(ns=wait_ns, backlog=True)
        return
    if step.lines_before is None:
        fold.advance(ns=wait_ns)
    else:
        fold.outage(ns=wait_ns, backlog=True)
        for _ in range(step.lines_before - len(journal_of(fold.machine, build))):
            fold.fire_timers(1)
    for request in step.requests:
        if isinstance(request, Command):
            with suppress(Rejected):
                fold.ask(request.key, request.message)
        elif (errand := build.Errand(request.label)) in fold.effects:
            fold.finish(errand, request.label)


def _state_of(machine, build):
    """The state as lines of text, without ids."""
    lines = journal_of(machine, build)
    for key in KEYS:
        with suppress(KeyError):
            cell = machine.instance(build.Cell, key)
            lines.append(f"{key} has {cell.value}, {dict(cell.runs)} and {cell.jobs_ended}")
            for origin, times in sorted(cell.visits.items()):
                lines += (f"{key} was visited by {origin} for {time}" for time in times)
    timers = sorted(machine.state.timers.by_id.values(), key=lambda at: (at.deadline_ns, at.id))
    for timer in timers:
        if timer.message_id != EFFECT:
            name = machine.app.messages[timer.message_id].__name__
            lines.append(f"{timer.key} awaits {name} {timer.body} at {timer.deadline_ns}")
    lines.append(f"{len(machine.state.timers.effects.by_key)} effects are pending")
    return lines
