"""One step of a log as a pytest function that needs no log: it puts the actors that the step used
into a `Scenario`, takes the step, and asserts what happened.

The test is run before it is offered, and gets a comment if it does not reproduce the step.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from attrs import define, evolve, field

from ...actors.effect import Cancelled, GaveUp
from ...actors.machine.machine import Machine
from ...actors.machine.requests.system import DECODERS
from ...actors.machine_state.pending_effects import CANCELLED_NS, Outcome, decode_effect
from ...actors.machine_state.timers import Timer
from ...actors.protocol.slot_layout import COMMAND, EntryKind, Status
from ...actors.protocol.system_requests import REQUESTS, SYSTEM, FinishEffect
from ...actors.simulation.source import Source
from ...actors.testing import CommandFailed
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import slots_of
from ..history.steps import DUPLICATE, Step, Via
from .index_files import Entry
from .values import fingerprint

Actor = tuple[int, bytes]
STATE_BYTES_MAX = 256 << 10
NOT_REPRODUCED = (
    "# This test does not reproduce the step yet: it depends on more than is set up here.\n"
)


@define(eq=False)
class Reproduction:
    """Call `before` just before the step and `after` just after it, then `source`."""

    machine: Machine
    app_name: str
    entry: Entry
    ordinal: int
    actors: Sequence[Actor]
    _source: Source = field(factory=Source, init=False)
    _given: list[str] = field(factory=list[str], init=False)
    _timer: Timer | None = field(default=None, init=False)
    """The timer or the effect that the step concerns, which is gone afterwards."""
    _reported: Outcome | None = field(default=None, init=False)
    """The result that a worker reports in the step."""
    _caller: str = field(default="", init=False)
    _before: dict[Actor, bytes] = field(factory=dict[Actor, bytes], init=False)
    _asserts: list[str] = field(factory=list[str], init=False)
    _refusal: str = field(default="", init=False)

    def before(self) -> None:
        """Record the actors and the step."""
        source = self._source
        self._before = {actor: fingerprint(self._instance(actor)) for actor in self.actors}
        if sum(map(len, self._before.values())) > STATE_BYTES_MAX:
            self._refuse("The actors are too large for a test.")
            return
        for actor in self.actors:
            if (instance := self._instance(actor)) is not None:
                self._given.append(f"scenario.given({self._key(actor)}, {source.of(instance)})")
        if self.entry.kind == EntryKind.COMMANDS:
            self._note_report()
        elif self.entry.kind == EntryKind.TIME and self.ordinal < len(self.machine.fired):
            # An earlier timer of the entry may have cancelled this effect.
            fired = self.machine.fired[self.ordinal]
            self._timer = self.machine.state.timers.by_id.get(fired.id, fired)

    def after(self) -> None:
        """Record the actors that changed."""
        for actor in () if self._refusal else self.actors:
            instance = self._instance(actor)
            if instance is not None and fingerprint(instance) != self._before[actor]:
                expression = f"scenario.actor({self._class(actor)}, {self._key(actor)})"
                self._asserts += [
                    f"assert {expression}.{name} == {self._source.of(getattr(instance, name))}"
                    for name in (attribute.name for attribute in instance.__attrs_attrs__)
                ]

    def source(self, step: Step | None) -> str:
        """The test. It sets the position and the seed only if the step depends on them."""
        action = "" if step is None or self._refusal else self._action(step)
        if step is None or not action:
            raise OperatorError(
                self._refusal or "This step runs no handler that a test could call."
            )
        source, machine = self._source, self.machine
        app = source.name(*self.app_name.split(":"))
        scenario = f"scenario = {source.name('leftfold.testing', 'Scenario')}({app}"
        time = f"time_ns={self.entry.time_ns:_}"
        caller = f", caller={source.of(self._caller)}" if self._caller else ""
        position = f"scenario.given_position({self.entry.index}, {self.ordinal}{caller})"
        rest = [
            "# What happened in the log. Change it to what should have happened.",
            *self._outcome(step, action),
            *self._asserts,
        ]
        name, text = f"test_step_{self.entry.index}_{self.ordinal}", ""
        for lines in (
            [f"{scenario}, {time})", *self._given],
            [f"{scenario}, {time}, seed={machine.seed})", *self._given, position],
        ):
            source.lines = lines + rest
            text = source.function(name)
            if _passes(text, name):
                return text
        return NOT_REPRODUCED + text

    def _refuse(self, reason: str) -> None:
        command = f"leftfold replay DIR --to {self.entry.index}.{self.ordinal} --pdb"
        self._refusal = f"{reason} Debug the step in place instead: {command}"

    def _outcome(self, step: Step, action: str) -> list[str]:
        source = self._source
        if step.status == Status.FAILED.name:
            return ["# The handler raised, so this test fails until that is fixed.", action]
        if not action.startswith("scenario.ask"):
            return [action]
        if step.reply is not None:
            value = self.machine.app.decode(*step.reply)
            return [action if value is None else f"assert {action} == {source.of(value)}"]
        error = ("leftfold", "Rejected") if step.status == Status.REJECTED.name else None
        typed = self.machine.app.rejections.get(step.rejection["name"] if step.rejection else "")
        if typed and typed.__qualname__ == typed.__name__:
            error = typed.__module__, typed.__name__
        raised = source.name(*error or ("leftfold.testing", "CommandFailed"))
        return [f"with {source.module('pytest')}.raises({raised}):", f"    {action}"]

    def _action(self, step: Step) -> str:
        """The call that takes the step; empty if it reached no handler."""
        if step.via == Via.RETURNED_POST:
            self._refuse("A test cannot begin with a returned post.")
            return ""
        if step.via not in (Via.EFFECT, Via.TIMER, Via.SCHEDULE):
            return self._command(step)
        assert self._timer is not None
        return self._result(self._timer) if step.via == Via.EFFECT else self._fire(self._timer)

    def _command(self, step: Step) -> str:
        source, route = self._source, step.route
        if route is None or route.method.kind != "handler" or step.status == DUPLICATE:
            return ""
        try:
            message = self.machine.app.decode(step.message_id, step.body, step.version)
            key = self.machine.app.decode_key(route.actor.id, step.key)
        except Exception:  # noqa: BLE001 - the machine refused it too
            return ""
        self._caller = step.caller or ""
        caller = f", caller={source.of(self._caller)}" if self._caller else ""
        return f"scenario.ask({source.of(key)}, {source.of(message)}{caller})"

    def _note_report(self) -> None:
        _, tag, slot = list(slots_of(memoryview(self.entry.body)))[self.ordinal]
        *_, key_bytes, version = COMMAND.unpack_from(slot)
        if tag != SYSTEM or REQUESTS.get(version) is not FinishEffect:
            return
        timers = self.machine.state.timers
        with suppress(ValueError, RecursionError):  # The machine refuses a malformed request too.
            request: FinishEffect = DECODERS[version](bytes(slot[COMMAND.size + key_bytes :]))
            if (id := timers.effects.by_key.get(request.key)) is not None:
                self._timer, self._reported = timers.by_id[id], request.outcome

    def _fire(self, timer: Timer) -> str:
        message = self._source.of(self.machine.app.decode(timer.message_id, timer.body))
        key = self._key((timer.actor_type, timer.key))
        self._given.append(f"scenario.given_timer({key}, {message})")
        return "scenario.advance()"

    def _result(self, timer: Timer) -> str:
        """A result that was parked or dropped is kept in its effect until it runs again."""
        source, actor = self._source, (timer.actor_type, timer.key)
        effect = decode_effect(timer.body)
        effect = evolve(effect, outcome=self._reported or effect.outcome)
        message, result = self.machine.app.decode_effect(timer.actor_type, effect)
        arguments = [self._class(actor), self._key(actor), *map(source.of, (message, effect.key))]
        if effect.outcome is not None:
            action = f"scenario.finish(scenario.effects[0], {source.of(result)})"
        elif effect.give_up_ns <= self.entry.time_ns:
            cls = Cancelled if effect.give_up_ns == CANCELLED_NS else GaveUp
            arguments.append(f"gave_up={source.of(cls('', effect.attempts, effect.last_error))}")
            action = "scenario.advance()"
        else:
            return ""  # An operator has skipped the end of a pause or of a lease.
        self._given.append(f"scenario.given_effect({', '.join(arguments)})")
        return action

    def _instance(self, actor: Actor) -> Any:
        return self.machine.state.actors[actor[0]].get(actor[1])

    def _key(self, actor: Actor) -> str:
        return self._source.of(self.machine.app.decode_key(*actor))

    def _class(self, actor: Actor) -> str:
        cls = self.machine.app.actor_types[actor[0]].cls
        return self._source.name(cls.__module__, cls.__qualname__)


def _passes(text: str, name: str) -> bool:
    names: dict[str, Any] = {}
    try:
        exec(text, names)  # noqa: S102 - the application's own code, with its values as literals
        names[name]()
    except ModuleNotFoundError as error:
        return error.name == "pytest"
    except CommandFailed as error:
        return error.status == Status.FAILED and "# The handler raised" in text
    except BaseException:  # noqa: BLE001 - pytest's failures are not Exceptions
        return False
    return "# The handler raised" not in text
