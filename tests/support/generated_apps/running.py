"""Runs one case, and collects everything in which the product and the model disagree."""

from attrs import evolve

from .cases import Call
from .conversions import run_conversions
from .findings import Refused, expect
from .in_process import InProcess
from .interruptions import INTERRUPTIONS
from .readers import READERS, mirror
from .release_histories import run_releases
from .replicas import Replicas
from .routes import refusal_type
from .sources import SOURCES
from .strict.histories import run_strict_releases
from .worlds import PLAIN_REJECTION

WORLDS = {"in-process": InProcess, "replicas": Replicas}
SEEDED_MODES = {
    "releases": run_releases,
    "strict": run_strict_releases,
    "conversions": run_conversions,
}
"""In these, a case is only a seed."""


def run_case(case, servers):
    """The findings, one for each signature. It fills the current directory and imports the app, so
    it needs a process of its own."""
    if case.mode == "releases":
        return run_releases(case, servers)
    if case.mode in SEEDED_MODES:
        return SEEDED_MODES[case.mode](case)
    with WORLDS[case.mode](case, servers) as world:
        if _passes(world, "start", world.start) and run_history(world):
            for name in sorted(case.readers, key=lambda name: READERS[name].is_last):
                world.rng.seed(f"{case.seed} {name}")
                with world.checking(name):
                    READERS[name].read(world)
    return list({finding.signature: finding for finding in reversed(world.findings)}.values())


def _passes(world, subject, action, *arguments):
    count = len(world.findings)
    with world.checking(subject):
        action(*arguments)
    return len(world.findings) == count


def run_history(world):
    """Return whether the model still describes the state. If not, every reader would differ."""
    for step in world.case.steps:
        if isinstance(step, Call):
            subject = f"{step.route} by {step.source}"
            with world.checking(step.source):
                _send(world, step)
        else:
            subject = step
            with world.checking(step):
                INTERRUPTIONS[step].happen(world)
        if not _passes(world, f"after {subject}", _end_step, world):
            return False
    return _passes(world, "after the history", world.end_history)


def _end_step(world):
    world.check_state()
    world.model.end_step()
    world.indexes.append(world.index())
    if mirror.NAME in world.case.readers and world.case.mode == "replicas":
        with world.checking("a running mirror"):
            mirror.follow(world)


def _send(world, call):
    source, answer = SOURCES[call.source], None
    if world.model.is_missing(call):
        world.ask(*world.creation(call))
        world.model.create(call)
    with world.checking():
        try:
            answer = source.send(world, call)
        except Refused as refused:
            answer = refused
    if isinstance(answer, Refused):
        raise answer
    run = world.model.run(call, source.via, source.caller)
    with world.checking(f"the route {call.route}"):
        world.settle(evolve(call, route="put") if run.status == "FORBIDDEN" else call)
    if answer is None:
        return
    expect("status", answer.status, run.status)
    if run.status == "OK":
        answer.check(run.reply_type, run.reply)
    elif run.reason is not None:
        expect("reason", answer.reply, run.reason)
        if run.status == "FORBIDDEN":
            expect("details of a refusal", answer.rejection or PLAIN_REJECTION, PLAIN_REJECTION)
        elif answer.rejection is not None:
            field = world.model.actors[call.actor].fields[call.field]
            answer.check_rejection(refusal_type(field), call.value)
