"""Writes one step of a log as a pytest function, for the console's "Copy as pytest".

A *step* is one command, timer or effect's result. The test needs no log: it puts the actors that
the step used into a `Scenario`, takes the step, and asserts what happened.

The test is run before it is offered (trial_run.py). It gets a comment if it does not reproduce the
step with the build that ran it, and another if it does not suit the code in the current directory.

The test has four parts, in this order:

1. A `Scenario` at the step's time.
2. The `given...` calls, which set up the actors, and the timer, effect or job that the step runs.
3. The *action*, the one call that takes the step, with an assertion on its reply or its error.
4. Assertions on the changed actors, and on the step's events, posts, effects and timers.

To *refuse* is to give up on the test, with a reason that `source` raises as an OperatorError.

`Reproduction.before` writes the actors of part 2, and `after` their assertions in part 4. `source`
writes the rest, since only then is the step's kind and outcome known. `_action` chooses the call by
how the step arrived (`Via`), and adds the timer, effect or job to part 2.

An *effect* is a request for I/O that a worker carries out, and the machine stores a pending effect
as a timer. A *post* is a message to another cluster. A *job* sends one command to many actors. An
actor *has objects* if it holds shared or undeclared objects, which object_source.py writes.
"""

from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from math import isnan
from typing import Any
from uuid import UUID

from attrs import define, evolve, field

from ...actors.access.private_events import decode_audience
from ...actors.codec.extensions import Secret, is_secret
from ...actors.effect import Cancelled, GaveUp
from ...actors.errors import ContextMisuse
from ...actors.machine.machine import Machine
from ...actors.machine.requests.system import DECODERS
from ...actors.machine.transaction_context import secret_uuids_of
from ...actors.machine_state.jobs import Job
from ...actors.machine_state.pending_effects import CANCELLED_NS, EFFECT, Outcome, decode_effect
from ...actors.machine_state.timer_causes import due_ns_of
from ...actors.machine_state.timers import Timer
from ...actors.post import POST, decode_post
from ...actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, Status, parse_event
from ...actors.schema.routes import NO_KEY
from ...actors.simulation.scenario import pending_timers
from ...actors.simulation.source import FunctionText
from ...actors.system_messages.system_requests import REQUESTS, SYSTEM, FinishEffect
from ...runtime.builds.source_archive import SourceArchive
from ...runtime.errors import OperatorError
from ...runtime.protocol.slots import slots_of
from ..history.steps import DUPLICATE, OK, Step, Via
from .index_files import Entry
from .object_source import TOO_LARGE, ObjectSource, Unwritable
from .trial_run import HANDLER_RAISED, failure_here, failure_in_directory
from .values import fingerprint

Actor = tuple[int, bytes]
"""An actor's type id and its encoded key."""
STATE_BYTES_MAX = 256 << 10
NOT_REPRODUCED = (
    "# This test does not reproduce the step yet: it depends on more than is set up here.\n"
)


def timers_of(machine: Machine, actors: Sequence[Actor]) -> list[Timer]:
    """The timers and effects of these actors and of the app's functions, oldest first."""
    # A keyless actor type stands in for the app's plain functions.
    hosts = [(id, NO_KEY) for id, actor in machine.app.actor_types.items() if actor.is_keyless]
    table = machine.state.timers.by_id
    timers = [timer for actor in {*actors, *hosts} for timer in table.of_actor(*actor)]
    return sorted(timers, key=lambda timer: timer.id)


@define
class AssertingText(FunctionText):
    """The text of a test, which also writes the values that the test compares with."""

    _is_expected: bool = field(default=False, init=False)
    """Whether `of` is writing the expected value of an assertion."""
    _secret_numbers: dict[str, int] = field(factory=dict[str, int], init=False, repr=False)

    def assertion(self, expression: str, value: Any) -> str:
        """A statement that the expression has this value."""
        self._is_expected = True
        try:
            return f"assert {expression} == {self.of(value)}"
        finally:
            self._is_expected = False

    def of(self, value: Any) -> str:
        """Return the expression for a value. NaN equals nothing, so within an assertion it is
        replaced with a matcher, at any depth.
        """
        if is_secret(value):
            return self._placeholder(value)
        text = super().of(value)
        if not self._is_expected:
            return text
        if type(value) is Decimal and value.is_snan():  # Comparing it with a number raises.
            return self.name("unittest.mock", "ANY")
        if type(value) in (float, Decimal) and isnan(value):
            return f"{self.module('pytest')}.approx({text}, nan_ok=True)"
        return text

    def _placeholder(self, secret: Any) -> str:
        """Write a made-up secret. Equal secrets get the same one, since a handler may
        compare them."""
        content = secret.content if isinstance(secret, Secret) else secret.get_secret_value()
        number = self._secret_numbers.setdefault(content, len(self._secret_numbers) + 1)
        return f'{self.name("pydantic", "SecretStr")}("secret {number}")'


@define(eq=False)
class Reproduction:
    """The test for one step. Call `before` just before the step and `after` just after it, then
    `source`.
    """

    machine: Machine
    app_name: str
    entry: Entry
    ordinal: int
    actors: Sequence[Actor]
    archive: SourceArchive | None
    """The sources of the build that runs the step; None if the current directory's app does."""
    saves_objects: bool = False
    """Whether an actor with objects is written as a block of text, and not as statements."""
    _source: AssertingText = field(factory=AssertingText, init=False)
    _given: list[str] = field(factory=list[str], init=False)
    """The lines of the test that set up the scenario."""
    _timer: Timer | None = field(default=None, init=False)
    """The timer or the effect that the step concerns, which is gone afterwards."""
    _reported: Outcome | None = field(default=None, init=False)
    """The result that a worker reports in the step."""
    _ended: Job | None = field(default=None, init=False)
    """The job with its counts, if the step is the method that runs when a job ends."""
    _caller: str = field(default="", init=False)
    _before: dict[Actor, bytes] = field(factory=dict[Actor, bytes], init=False)
    """The encoded state before the step of each actor that is not in `_objects`."""
    _objects: dict[Actor, ObjectSource] = field(factory=dict[Actor, ObjectSource], init=False)
    """The actors that have shared or undeclared objects before the step."""
    _constants: list[str] = field(factory=list[str], init=False)
    """The assignments of the saved actors' blocks of text, which follow the test's function."""
    _variables: set[str] = field(factory=set[str], init=False)
    """The names that the test has given to objects."""
    _asserts: list[str] = field(factory=list[str], init=False)
    _first_timer_id: int = field(default=0, init=False)
    """The next timer id before the step. Ids rise, so the step has started any timer from here
    on."""
    _new_timers: list[Timer] = field(factory=list[Timer], init=False)
    """The timers and effects that the step has left."""
    _late_timer: str = field(default="", init=False)
    """The `given_timer` line with the timer's due time, if the timer fired at another time. The
    exact version of the test has it in place of the last line of `_given`."""
    _uuids: list[UUID] = field(factory=list[UUID], init=False)
    """The UUIDs that the step drew. A test must not hold the key that they came from."""
    _refusal: str = field(default="", init=False)
    """Why no test can be written; empty if one can."""

    def before(self) -> None:
        """Record the actors and the step."""
        self._first_timer_id = self.machine.state.timers.next_id
        try:
            self._write_actors()
        except Unwritable as reason:
            self._refuse(str(reason))
            return
        if self.entry.kind == EntryKind.COMMANDS:
            self._note_report()
        elif self.entry.kind == EntryKind.TIME and self.ordinal < len(self.machine.fired):
            # An earlier timer of the entry may have cancelled this effect.
            fired = self.machine.fired[self.ordinal]
            self._timer = self.machine.state.timers.by_id.get(fired.id, fired)
        elif self.entry.kind == EntryKind.TIME:
            # After its timers, a TIME entry runs the steps of jobs. `context.job` raises unless
            # this step is the method that runs when a job ends.
            with suppress(ContextMisuse, AttributeError):
                self._ended = self.machine.context.job

    def after(self) -> None:
        """Record the actors that changed, and the new timers and effects."""
        timers = timers_of(self.machine, self.actors)
        self._uuids = secret_uuids_of(self.machine.context, (self.entry.index, self.ordinal))
        self._new_timers = [timer for timer in timers if timer.id >= self._first_timer_id]
        if self._refusal:
            return
        try:
            for actor in self.actors:
                self._asserts += self._assertions(actor)
        except Unwritable as reason:
            self._refuse(str(reason))

    def _write_actors(self) -> None:
        """Remember the actors' state, and write the lines that set them up. Raises Unwritable."""
        instances = {actor: self._instance(actor) for actor in self.actors}
        for actor, instance in instances.items():
            if self._has_objects(actor):
                self._objects[actor] = self._object_source(instance)
            else:
                self._before[actor] = fingerprint(instance)
        if sum(map(len, self._before.values())) > STATE_BYTES_MAX:
            raise Unwritable(TOO_LARGE)
        for actor, instance in instances.items():
            if actor in self._objects and self.saves_objects:
                name = f"SAVED_{len(self._constants) + 1}"
                self._constants.append(f'\n\n{name} = """\n{self._objects[actor].saved()}"""\n')
                arguments = f"{self._class(actor)}, {self._key(actor)}, {name}"
                self._given.append(f"scenario.given_saved({arguments})")
            elif actor in self._objects:
                lines, expression = self._objects[actor].construction()
                self._given += [*lines, f"scenario.given({self._key(actor)}, {expression})"]
            elif instance is not None:
                self._given.append(
                    f"scenario.given({self._key(actor)}, {self._source.of(instance)})"
                )

    def _assertions(self, actor: Actor) -> list[str]:
        """Return the assertions on an actor after the step; none if the step has not changed it."""
        source, instance = self._source, self._instance(actor)
        expression = f"scenario.actor({self._class(actor)}, {self._key(actor)})"
        objects = self._objects.get(actor)
        # If the actor is still the same object, assert on its changes. If the step has replaced it,
        # or has given it its first objects, assert on all of its fields.
        if objects is not None and objects.actor is instance:
            return objects.assertions(expression)
        if self._has_objects(actor):
            return self._object_source(instance).all_assertions(expression)
        if fingerprint(instance) == self._before.get(actor):
            return []
        if instance is None:
            deleted = f"with {source.module('pytest')}.raises(KeyError):  # It was deleted."
            return [deleted, f"    {expression}"]
        return [
            source.assertion(f"{expression}.{name}", getattr(instance, name))
            for name in (attribute.name for attribute in instance.__attrs_attrs__)
        ]

    def _has_objects(self, actor: Actor) -> bool:
        """Return whether an actor holds shared or undeclared objects. No single expression can
        build such an actor, and `==` cannot compare it."""
        instance = self._instance(actor)
        graph_codec = self.machine.app.actor_types[actor[0]].graph_codec
        return instance is not None and graph_codec.is_needed(instance)

    def _object_source(self, instance: object) -> ObjectSource:
        return ObjectSource(self.machine.app, instance, self._source, self._variables)

    def source(self, step: Step | None, outputs: Sequence[memoryview]) -> str:
        """Return the text of the test. A simple version is tried first, and the log position and
        the seed are added only if that does not reproduce the step.
        """
        action = "" if step is None or self._refusal else self._action(step)
        if step is None or not action:
            raise OperatorError(
                self._refusal or "This step runs no handler that a test could call."
            )
        source, machine = self._source, self.machine
        app = source.name(*(self.archive.app if self.archive else self.app_name).split(":"))
        # This call is still open: each version of the test appends its own arguments.
        scenario = f"scenario = {source.name('leftfold.testing', 'Scenario')}({app}"
        time = f"time_ns={self.entry.time_ns:_}"
        caller = f", caller={source.of(self._caller)}" if self._caller else ""
        position = f"scenario.given_position({self.entry.index}, {self.ordinal}{caller})"
        uuids = ", ".join(map(source.of, self._uuids))
        # The lines after the setup, which both versions share.
        rest = [f"scenario.given_uuids({uuids})"] if uuids else []
        rest.append("# What happened in the log. Change it to what should have happened.")
        rest += self._outcome(step, action)
        rest += self._asserts
        if step.status == OK:
            rest += self._consequences(outputs)
        exact_given = [*self._given[:-1], self._late_timer] if self._late_timer else self._given
        simple_setup = [f"{scenario}, {time})", *self._given]
        exact_setup = [f"{scenario}, {time}, seed={machine.seed})", *exact_given, position]
        name = f"test_step_{self.entry.index}_{self.ordinal}"
        text = failure = ""
        for setup in simple_setup, exact_setup:
            source.lines = setup + rest
            text = source.function(name) + "".join(self._constants)
            failure = failure_here(text, name)
            if not failure:
                break
        comment = NOT_REPRODUCED if failure else ""
        return comment + self._other_build(text, name, failure) + text

    def _other_build(self, text: str, name: str, own_failure: str) -> str:
        """Return a comment for the test if it fails with the code in the current directory, and
        differently than with the step's own build (`own_failure`). Otherwise return ""."""
        build = self.machine.build
        if self.archive is None or build is None:
            return ""
        failure = failure_in_directory(text, name)
        if failure in ("", own_failure):
            return ""
        lines = [
            f"This test was written for build {build.name} of the app, which ran the step.",
            "It fails with the code that the console's working directory holds now:",
            f"    {failure}",
        ]
        if settings := ", ".join(map(repr, self.archive.settings)):
            lines.append(f"That build had the settings {settings}; a test gets their defaults.")
        lines += ["Adapt the test, or debug the step with its own build:", f"    {self._replay()}"]
        return "".join(f"# {line}\n" for line in lines)

    def _consequences(self, outputs: Sequence[memoryview]) -> list[str]:
        """Write assertions on whichever events, posts, effects and timers the step had."""
        app = self.machine.app
        events: list[tuple[Any, tuple[str, ...] | None]] = []
        clusters: list[str] = []
        for slot in outputs:
            if slot[4] != SlotType.EVENT:  # A slot's type follows its 4 bytes of length.
                continue
            *_, tag, version, body, audience = parse_event(bytes(slot))
            if tag == POST:
                clusters.append(decode_post(body).to)
            else:
                events.append((app.decode(tag, body, version), decode_audience(audience)))
        effects = [
            decode_effect(timer.body) for timer in self._new_timers if timer.message_id == EFFECT
        ]
        # The expected value of each expression. Empty lists get no assertion.
        expected: dict[str, list[Any]] = {}
        if any(to is not None for _, to in events):
            expected["[(event.message, event.to) for event in scenario.events]"] = events
        else:
            expected["[event.message for event in scenario.events]"] = [e for e, _ in events]
        expected |= {
            "[post.to for post in scenario.posts]": clusters,
            "scenario.effects": [app.decode(e.message_id, e.body, e.version) for e in effects],
        }
        timers: list[tuple[Any, ...]] = []
        with suppress(Exception):  # A timer's values are checked only when it fires.
            timers = pending_timers(app, self._new_timers, self.entry.time_ns)
        # A timer's delay may come from a setting, and a test gets the settings' defaults. So if the
        # build had settings, compare only the first two items of each timer, without its delay.
        if self.archive and self.archive.settings:
            expected["[timer[:2] for timer in scenario.timers]"] = [timer[:2] for timer in timers]
        else:
            expected["scenario.timers"] = timers
        return [
            self._source.assertion(expression, value)
            for expression, value in expected.items()
            if value
        ]

    def _replay(self) -> str:
        return f"leftfold replay DIR --to {self.entry.index}.{self.ordinal} --pdb"

    def _refuse(self, reason: str) -> None:
        self._refusal = f"{reason} Debug the step in place instead: {self._replay()}"

    def _outcome(self, step: Step, action: str) -> list[str]:
        """Return the lines that take the step with `action`, and assert its reply or its error."""
        source = self._source
        if step.status == Status.FAILED.name:
            return [HANDLER_RAISED, action]
        if not action.startswith("scenario.ask"):  # Only a command has a reply or an error.
            return [action]
        if step.reply is not None:
            value = self.machine.app.decode(*step.reply)
            return [action if value is None else source.assertion(action, value)]
        # The command was refused. Find the module and the name of the error that the test expects.
        # The app's own class is used only if it is at the top level of its module.
        rejection_name = step.rejection["name"] if step.rejection else ""
        own_class = self.machine.app.rejections.get(rejection_name)
        if own_class and own_class.__qualname__ == own_class.__name__:
            raised = source.name(own_class.__module__, own_class.__name__)
        elif step.status == Status.REJECTED.name:
            raised = source.name("leftfold", "Rejected")
        else:
            raised = source.name("leftfold.testing", "CommandFailed")
        return [f"with {source.module('pytest')}.raises({raised}):", f"    {action}"]

    def _action(self, step: Step) -> str:
        """The call that takes the step; empty if it reached no handler."""
        if step.via == Via.RETURNED_POST:
            self._refuse("A test cannot begin with a returned post.")
            return ""
        if step.via == Via.JOB:
            return self._job_step(step)
        if step.via == Via.OPERATOR and (
            step.is_correction or not step.route or step.route.method.internal
        ):
            self._refuse("A test cannot begin with what only an operator may do.")
            return ""
        if step.via not in (Via.EFFECT, Via.TIMER, Via.SCHEDULE):
            return self._command(step)
        assert self._timer is not None
        return self._result(self._timer) if step.via == Via.EFFECT else self._fire(self._timer)

    def _command(self, step: Step) -> str:
        """Return the call that sends the step's command, or "" if that reached no handler."""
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
        # The cluster trusts posts, imports and wills, so the test has to bypass the method's guard
        # too.
        is_restricted = route.guard is not None or route.method.internal
        is_trusted = is_restricted and step.via in (Via.POST, Via.IMPORT, Via.ON_LEAVE)
        ask = "ask_trusted" if is_trusted else "ask"
        return f"scenario.{ask}({source.of(key)}, {source.of(message)}{caller})"

    def _job_step(self, step: Step) -> str:
        """Set up a job for the step's actor, and return the call that runs one step of it."""
        assert step.route is not None
        message = self._source.of(self.machine.app.decode(step.message_id, step.body))
        key = self._key((step.route.actor.id, step.key))
        ended = f", ended={self._source.of(self._ended)}" if self._ended else ""
        self._given.append(f"scenario.given_job({key}, {message}{ended})")
        return "scenario.run_jobs(1)"

    def _note_report(self) -> None:
        """If the step is a worker's report of an effect's result, note that effect and the
        result."""
        _, tag, slot = list(slots_of(memoryview(self.entry.body)))[self.ordinal]
        *_, key_bytes, version = COMMAND.unpack_from(slot)
        # In a system request, the field for the version says which request it is.
        if tag != SYSTEM or REQUESTS.get(version) is not FinishEffect:
            return
        timers = self.machine.state.timers
        with suppress(ValueError, RecursionError):  # The machine refuses a malformed request too.
            request: FinishEffect = DECODERS[version](bytes(slot[COMMAND.size + key_bytes :]))
            if (id := timers.effects.by_key.get(request.key)) is not None:
                self._timer, self._reported = timers.by_id[id], request.outcome

    def _fire(self, timer: Timer) -> str:
        """Set up a timer, and return the call that fires it."""
        message = self._source.of(self.machine.app.decode(timer.message_id, timer.body))
        key = self._key((timer.actor_type, timer.key))
        self._given.append(f"scenario.given_timer({key}, {message})")
        if (due_ns := due_ns_of(timer)) != self.entry.time_ns:
            due = f"due_ns={due_ns:_}"
            self._late_timer = f"scenario.given_timer({key}, {message}, {due})"
        return "scenario.advance()"

    def _result(self, timer: Timer) -> str:
        """Set up an effect, and return the call that delivers its result, or "" if the step
        delivered none. The result is the one that a worker reports in this step, or else one from
        earlier that is stored in the effect. Without either, the effect may have timed out or been
        cancelled.
        """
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
