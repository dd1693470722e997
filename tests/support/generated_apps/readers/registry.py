"""The table of readers, and what several of them need."""

from collections.abc import Callable

from attrs import frozen

from ..cases import CONFIDANT
from ..findings import Wrong, align
from ..routes import event_type


@frozen
class Reader:
    read: Callable
    """Takes the world, and raises Wrong. To report more than one thing, it uses `world.checking`."""
    command: str
    """The leftfold command whose output it checks, if any."""
    shares: dict
    """By mode: the share of the cases that use it, which is low if it is costly."""
    server: str
    is_last: bool
    """Whether it destroys what the others read."""


READERS = {}


def reader(name, command="", *, in_process=0.0, replicas=0.0, server="", is_last=False):
    def register(read):
        shares = {"in-process": in_process, "replicas": replicas}
        READERS[name] = Reader(read, command, shares, server, is_last)
        return read

    return register


def compare_runs(world, runs, rows, name_of, check):
    """Call `check(run, row)` for each pair, and report the runs and rows that have no partner."""
    for at, row_at in align([run.type.name for run in runs], [*map(name_of, rows)]):
        with world.checking():
            if row_at is None:
                raise Wrong(f"a command by {runs[at].via} is missing", runs[at].message)
            if at is None:
                raise Wrong("it lists something that the app did not run", rows[row_at])
            check(runs[at], rows[row_at])


@frozen
class Expected:
    """An event as one version of the app names it."""

    actor: object
    field: object
    key: object
    type: object
    message: object

    @property
    def audience(self):
        return [CONFIDANT] if self.field.is_private else None


def expected_events(world, *, caller=CONFIDANT, as_emitted=False):
    """The events that a caller may see, under their current names; or as the log has them."""
    model, events = world.model, []
    for emitted in filter(world.is_retained, model.events) if as_emitted else model.events:
        call = emitted.call
        actor = model.versions[emitted.version if as_emitted else model.version][call.actor]
        field = actor.fields[call.field]
        if caller == CONFIDANT or not field.is_private:
            type_ = event_type(field)
            events.append(Expected(actor, field, call.key, type_, type_.of(call.value)))
    return events


def some_step(world):
    """A step of the history: the last log index of it, and the version and the state after it."""
    step = world.rng.randrange(world.first_step, len(world.indexes))
    return world.indexes[step], *world.model.history[step]
