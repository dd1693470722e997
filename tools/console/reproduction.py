"""One step of a log as a pytest function that needs no log: it puts the actors that the step used
into a `Scenario`, takes the step, and asserts what happened.

The test is run before it is offered, and gets a comment if it does not reproduce the step.
"""

from collections.abc import Sequence
from typing import Any

from attrs import define, field

from ...actors.effect import GaveUp
from ...actors.machine.machine import Machine
from ...actors.machine.requests.system import DECODERS
from ...actors.machine_state.pending_effects import CANCELLED_NS, EFFECT, decode_effect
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
    _action: str = field(default="", init=False)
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
        # A timer or an effect is gone after its step.
        fired = self.machine.fired if self.entry.kind == EntryKind.TIME else []
        if self.ordinal < len(fired):
            self._action = self._timer(fired[self.ordinal])
        elif self.entry.kind == EntryKind.COMMANDS:
            self._action = self._reported_result()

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
        if step is not None and step.via == Via.RETURNED_POST:
            self._refuse("A test cannot begin with a returned post.")
        elif step is not None and not self._action:
            self._action = self._command(step)
        if self._refusal or step is None or not self._action:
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
            *self._outcome(step),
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

    def _outcome(self, step: Step) -> list[str]:
        source, action = self._source, self._action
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

    def _command(self, step: Step) -> str:
        source, route = self._source, step.route
        if route is None or route.method.kind != "handler" or step.status == DUPLICATE:
            return ""
        try:
            message = self.machine.app.decode(step.message_id, step.body, step.version)
            key = self._key((route.actor.id, step.key))
        except Exception:  # noqa: BLE001 - the machine refused it too
            return ""
        self._caller = step.caller or ""
        caller = f", caller={source.of(self._caller)}" if self._caller else ""
        return f"scenario.ask({key}, {source.of(message)}{caller})"

    def _reported_result(self) -> str:
        """The action for a worker's report of an effect's result; empty for any other command."""
        app, timers = self.machine.app, self.machine.state.timers
        _, tag, slot = list(slots_of(memoryview(self.entry.body)))[self.ordinal]
        *_, key_bytes, version = COMMAND.unpack_from(slot)
        if tag != SYSTEM or REQUESTS.get(version) is not FinishEffect:
            return ""
        try:
            request: FinishEffect = DECODERS[version](bytes(slot[COMMAND.size + key_bytes :]))
            timer, result = timers.by_id[timers.effects.by_key[request.key]], request.outcome
            return self._finish(timer, app.decode(result.message_id, result.body, result.version))
        except Exception:  # noqa: BLE001 - the machine refused it too
            return ""

    def _timer(self, timer: Timer) -> str:
        if timer.message_id != EFFECT:
            message = self._source.of(self.machine.app.decode(timer.message_id, timer.body))
            key = self._key((timer.actor_type, timer.key))
            self._given.append(f"scenario.given_timer({key}, {message})")
            return "scenario.advance()"
        effect = decode_effect(timer.body)
        has_expired = effect.give_up_ns <= self.entry.time_ns and effect.give_up_ns != CANCELLED_NS
        return self._finish(timer, GaveUp()) if has_expired else ""

    def _finish(self, timer: Timer, result: object) -> str:
        source, effect, actor = (
            self._source,
            decode_effect(timer.body),
            (timer.actor_type, timer.key),
        )
        message = self.machine.app.decode_effect(timer.actor_type, effect)[0]
        arguments = self._class(actor), self._key(actor), source.of(message), source.of(effect.key)
        self._given.append(f"scenario.given_effect({', '.join(arguments)})")
        return f"scenario.finish(scenario.effects[0], {source.of(result)})"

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
