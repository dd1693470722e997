"""`Run`: one history as it is taken, the actors that it has touched, and the ids that it has produced.

An id is a value that could be a key: in a reply, in an event, as the key of a new actor, or new in
an actor's fields. Many depend on the position in the log, as `context.uuid()` does. So each step
remembers its ids, and when it is taken again in another history, `renamed` says what has become of
them.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from datetime import date, datetime
from itertools import islice
from typing import Any, cast
from uuid import UUID

from attrs import evolve

from ..fields.text_keys import Key
from ..indexes.lookups import Lookup
from ..machine_state.pending_effects import EFFECT, decode_effect
from ..machine_state.timers import Timer
from ..protocol.slot_layout import EntryKind
from ..schema.routes import decode_key, encode_body, encode_key
from ..testing import Folded
from . import steps
from .app_code import Lines
from .caching import CachedLookup, cached_lookups
from .scenario import Scenario
from .source import fields_of, is_record
from .steps import Advance, Ask, Setup, Step, Upgrade
from .survey import ABSENT, ID_TYPES, Description, Surveyor

ID_BYTES_MAX = 128
STEP_IDS_MAX = 16
UNGUESSABLE_LENGTH = 8

Address = tuple[str, Key]
"""The name of an actor's class, which all versions of the App share, and its key."""


class Trial(Scenario):
    """A Scenario without the checks of strict mode, which take most of the time. It checks the
    invariants only when it is told to, or when an entry has changed an actor."""

    _checks_strictly = False
    lines: AbstractContextManager[None] = nullcontext()
    changed: set[tuple[int, bytes]] | None = None
    """Once it is a set, it collects the actors that the entries touch."""
    checks_invariants = True
    checked_ns = -1
    _cached: tuple[object, dict[type, Lookup]] = None, {}
    """A context of the machine, and the lookups that invariants get in it."""

    def apply(self, kind: EntryKind, body: bytes) -> bytes:
        changed: set[tuple[int, bytes]] = set()
        self.machine.observe(changed=changed)
        egress = Folded.apply(self, kind, body)
        for id, _ in changed:
            lookup = self._cached[1].get(self.app.actor_types[id].cls)
            if isinstance(lookup, CachedLookup):
                lookup.results.clear()
        if changed and self.changed is not None:
            self.changed |= changed
            self.check_invariants()
        return egress

    def check_invariants(self) -> None:
        self.checked_ns = self.time_ns
        if not (self.checks_invariants and self._invariants):
            return
        context: Any = self.machine.context
        if context is not self._cached[0]:
            self._cached = context, cached_lookups(self.machine)
        own, context._lookups = context._lookups, self._cached[1]
        try:
            super().check_invariants()
        finally:
            context._lookups = own

    def _ensure_session(self, caller: str) -> None:
        lines, self.lines = self.lines, Trial.lines  # No handler runs, and tracing is slow.
        super()._ensure_session(caller)
        self.lines = lines

    def _watched(self, run: Callable[..., bytes], *arguments: object) -> bytes:
        def traced() -> bytes:
            with self.lines:
                return run(*arguments)

        return super()._watched(traced)


class StrictTrial(Trial):
    """The same with those checks."""

    _checks_strictly = True


class Run:
    """A scenario, and the steps that it has taken."""

    def __init__(self, setup: Setup, upgrades: bool, surveyor: Surveyor, lines: Lines) -> None:
        self.setup, self.surveyor, self.lines = setup, surveyor, lines
        self.scenario = steps.begin(setup, upgrades, Trial)
        self.history: list[Step] = []
        self.changes: list[tuple[Step, list[Address]]] = []
        """The steps that may have changed the state, with the actors that they touched."""
        self.touched: list[Address] = []
        """By the last step. `former` has what they were before it."""
        self.former: dict[Address, Description] = {}
        self.actors: dict[str, dict[Key, Description]] = {}
        """By class and key. Those that were touched last come last."""
        self.ids: dict[type, list[Key]] = {}
        """By type, oldest first."""
        self.renamed: dict[Key, Key] = {}
        """What steps produced in an earlier run, and what they have produced instead in this one."""
        self._stored: set[Key] = set()

    def take(self, step: Step, *, is_checked: bool = True) -> None:
        """Take a step, and add it to the history even if it raises."""
        scenario, changed = self.scenario, set[tuple[int, bytes]]()
        events = len(scenario.events)
        self.history.append(step)
        self.lines.path.clear()
        scenario.lines, scenario.changed, scenario.refusal = self.lines, changed, None
        scenario.checks_invariants, scenario.checked_ns = is_checked, -1
        produced = [steps.run(step, scenario, self.setup)]
        self.touched = []
        if scenario.refusal is not None:
            return
        is_query = False
        if isinstance(step, Ask) and scenario.app.id_of(cls := step.message.__class__):
            actor, is_query = scenario.app.route_for(cls).actor, scenario.app.is_query(cls)
            if not is_query:  # It may have set a timer, and changed no field.
                changed.add((actor.id, actor.encode_key(step.key)))
        if not is_query and scenario.checked_ns != scenario.time_ns:
            scenario.check_invariants()
        produced += [event.message for event in scenario.events[events:]]
        produced += self._survey(step, changed)
        ids = tuple(islice(ids_in(produced), STEP_IDS_MAX))
        for id in ids:
            self.ids.setdefault(type(id), []).append(id)
        for old, new in zip(step.ids, ids, strict=False):
            if type(old) is type(new) and old != new:
                self.renamed[old] = new
        self.history[-1] = step = evolve(step, ids=ids) if ids or step.ids else step
        if not is_query:
            self.changes.append((step, self.touched))

    def described(self, name: str, key: Key) -> Description:
        """The actor of this class and key."""
        return self.actors.get(name, {}).get(key, ABSENT)

    def address_of(self, type_id: int, encoded: bytes) -> Address:
        """From what the machine stores."""
        actor = self.scenario.app.actor_types[type_id]
        return actor.name, "" if actor.is_keyless else decode_key(actor.key, encoded)

    def name_of(self, timer: Timer) -> str:
        """That of its message, or of the effect that it stands for."""
        id = (decode_effect(timer.body) if timer.message_id == EFFECT else timer).message_id
        return getattr(self.scenario.app.messages.get(id), "__qualname__", "")

    def _survey(self, step: Step, changed: set[tuple[int, bytes]]) -> list[Key]:
        """Describe again the actors that may have changed. Returns the new ids among their keys and
        fields."""
        state, now = self.scenario.machine.state, self.scenario.now
        stale = set(changed)
        if isinstance(step, Upgrade):
            self.actors.clear()
        if isinstance(step, Upgrade | Advance):
            for id, instances in state.actors.items():
                for encoded in instances:
                    known = self.described(*self.address_of(id, encoded))
                    if known is ABSENT or date in known.values or datetime in known.values:
                        stale.add((id, encoded))
        pending: dict[tuple[int, bytes], list[str]] = {owner: [] for owner in stale}
        for timer in state.timers.by_id.values() if stale else ():
            if timer.owner in pending:
                pending[timer.owner].append(self.name_of(timer))
        ids: list[Key] = []
        for id, encoded in sorted(stale):
            name, key = address = self.address_of(id, encoded)
            if self.scenario.app.actor_types[id].is_keyless:
                continue
            instances, instance = self.actors.setdefault(name, {}), state.actors[id].get(encoded)
            if (id, encoded) in changed:
                self.touched.append(address)
            before = self.former[address] = instances.get(key, ABSENT)
            if before is ABSENT:
                ids.append(key)
            elif instance is None or (id, encoded) in changed:
                del instances[key]
            if instance is not None:
                instances[key] = self.surveyor.describe(instance, pending[id, encoded], now)
                instances[key].repeats = {} if before is ABSENT else before.repeats
                fresh = [id for id in instances[key].roles if id not in self._stored]
                ids += filter(_is_unguessable, fresh)
                self._stored.update(fresh)
        return ids


def _is_unguessable(value: Any) -> bool:
    return (
        type(value) in (str, bytes, UUID)
        and len(str(value)) >= UNGUESSABLE_LENGTH
        and is_key(value)
    )


def ids_in(value: Any) -> Iterator[Key]:
    """The ids anywhere in a value, in an order that does not depend on the hash seed."""
    cls: type = value.__class__
    if value is None:
        return
    if cls in ID_TYPES:
        if is_key(value):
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
        yield from ids_in(part)


def is_key(value: Key) -> bool:
    """Whether an id could be the key of an actor."""
    try:
        return len(encode_key(type(value), value)) <= ID_BYTES_MAX
    except (OverflowError, ValueError):
        return False
