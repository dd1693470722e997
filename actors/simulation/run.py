"""`Run`: one history as it is taken, and the ids that its steps have produced.

An id is a value that could be a key: in a reply, in an event, or as the key of a new actor. Many
depend on the position in the log, as `context.uuid()` does. So each step remembers its ids, and when
it is taken again in another history, `renamed` says what has become of them.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, cast
from uuid import UUID

from attrs import define, evolve, field

from ..fields.text_keys import Key
from ..schema.routes import ActorType, encode_body, encode_key
from . import steps
from .scenario import Scenario
from .source import fields_of, is_record
from .steps import Ask, Setup, Step

ID_TYPES = (str, int, bytes, UUID)
ID_BYTES_MAX = 128
STEP_IDS_MAX = 16


@define(eq=False)
class Run:
    """A scenario, and the steps that it has taken."""

    setup: Setup
    scenario: Scenario
    history: list[Step] = field(factory=list[Step], init=False)
    ids: dict[type, list[Key]] = field(factory=dict[type, list[Key]], init=False)
    """By type, oldest first."""
    renamed: dict[Key, Key] = field(factory=dict[Key, Key], init=False)
    """What steps produced in an earlier run, and what they have produced instead in this one."""
    _actors: set[tuple[int, bytes]] = field(factory=set[tuple[int, bytes]], init=False)

    def take(self, step: Step) -> None:
        """Take a step, and add it to the history even if it raises."""
        scenario = self.scenario
        events, actors = len(scenario.events), scenario.machine.state.actors_count
        self.history.append(step)
        produced = [steps.run(step, scenario, self.setup)]
        produced += [event.message for event in scenario.events[events:]]
        if scenario.machine.state.actors_count != actors:
            produced += self._new_keys()
        ids = tuple(islice(_ids_in(produced), STEP_IDS_MAX))
        for id in ids:
            self.ids.setdefault(type(id), []).append(id)
        for old, new in zip(step.ids, ids, strict=False):
            if type(old) is type(new) and old != new:
                self.renamed[old] = new
        self.history[-1] = evolve(step, ids=ids)

    def last_key(self, actor: ActorType) -> Key | None:
        """The key to which the history last sent something for this type of actor."""
        app = self.scenario.app
        for step in reversed(self.history):
            if isinstance(step, Ask) and app.id_of(message := step.message.__class__):
                known = app.route_for(message).actor
                if (known.name, known.key) == (actor.name, actor.key):
                    return step.key
        return None

    def existing_keys(self, actor: ActorType) -> list[bytes]:
        """The encoded keys of the actors of this type, which may be of an older version."""
        for id, known in self.scenario.app.actor_types.items():
            if (known.name, known.key) == (actor.name, actor.key):
                return list(self.scenario.machine.state.actors[id])
        return []

    def _new_keys(self) -> Iterator[Key]:
        app = self.scenario.app
        for id, instances in self.scenario.machine.state.actors.items():
            for encoded in () if app.actor_types[id].is_keyless else instances:
                if (id, encoded) not in self._actors:
                    self._actors.add((id, encoded))
                    yield app.decode_key(id, encoded)


def _ids_in(value: Any) -> Iterator[Key]:
    """The ids anywhere in a value, in an order that does not depend on the hash seed."""
    cls: type = value.__class__
    if cls in ID_TYPES:
        if _is_key(value):
            yield value
        return
    parts: Iterable[Any] = ()
    if isinstance(value, set | frozenset):
        parts = sorted(cast(Iterable[Any], value), key=encode_body)
    elif isinstance(value, list | tuple):
        parts = cast(Iterable[Any], value)
    elif isinstance(value, Mapping):
        parts = cast(Mapping[Any, Any], value).items()
    elif is_record(cls):
        parts = (getattr(value, attribute.name) for attribute in fields_of(cls))
    for part in parts:
        yield from _ids_in(part)


def _is_key(value: Key) -> bool:
    try:
        return len(encode_key(type(value), value)) <= ID_BYTES_MAX
    except (OverflowError, ValueError):
        return False
