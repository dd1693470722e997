"""The oracle: what a history must lead to, by the manual. It imports nothing from leftfold."""

from attrs import define, evolve, field, frozen

from .cases import CONFIDANT, CREATE, ENDINGS, GUARDS, REASON, Call
from .field_types import NONE, Class, Type
from .routes import (
    ANSWER,
    EFFECTS,
    ROUTES,
    cancel_type,
    command_type,
    later_type,
    reply_of,
    roster,
    route_reply_type,
)
from .searches import rank
from .text_keys import rank_of_key
from .values import Record, source


@frozen
class Run:
    """A command, a timer or a result that has run."""

    step: int
    version: int
    via: str
    """How it arrived, in the words of `leftfold sql`."""
    caller: str | None
    actor: int | None
    """None for a function."""
    key: object
    type: Class
    message: Record
    status: str
    reason: str | None = None
    """Of a rejection or a refusal, if it is the handler's own."""
    reply_type: Type = NONE
    reply: object = None
    is_cancelled: bool = False
    """Whether it is the result `Cancelled`."""
    has_reached_handler: bool = True

    @property
    def is_command(self):
        return self.via not in LATER.values()


LATER = {"timer": "timer", "schedule": "schedule", "returned": "returned_post", "job": "job"}
LATER |= dict.fromkeys(EFFECTS, "effect")


@frozen
class Emitted:
    step: int
    version: int
    call: Call


def _upgraded(actor, values):
    added = (new.default if copied is None else [values[copied]] for new, copied in actor.added)
    if actor.diary:
        values = *values[:-1], actor.diary.converted(values[-1])
    return *values, *added


@define
class Model:
    """A state maps (actor number, key) to the values of the actor's fields, oldest actor first.
    Nothing in a state is ever modified, so a rollback is free."""

    versions: list
    version: int = 0
    state: dict = field(factory=dict)
    history: list = field(factory=list)
    """The version and the state after each step."""
    runs: list = field(factory=list)
    events: list = field(factory=list)
    parked: list = field(factory=list)
    """Calls whose write has failed in a timer, a result or a returned post."""
    dropped: list = field(factory=list)
    """Calls whose write was rejected in a result or a returned post."""
    dropped_timers: list = field(factory=list)
    """Calls whose write was rejected in a timer."""
    given_up: list = field(factory=list)
    """Calls whose effect was given up, and is kept for a retry."""
    orphans: list = field(factory=list)
    """Those of these three lists whose actor was deleted since, even if it exists again."""
    pending: list = field(factory=list)
    """Calls whose effect no worker runs."""
    jobs: list = field(factory=list)
    """Each job's call, and how many of its visits were done, were rejected and have failed."""
    last_writes: dict = field(factory=dict)
    """By (actor number, key, field number): the run that last changed its value."""

    @property
    def actors(self):
        return self.versions[self.version]

    @property
    def waiting(self):
        """Calls whose effect has no result: a `Cancelled` that is parked does not count as one."""
        cancelled = (call for call in self.parked if ROUTES[call.route].attempts is not None)
        return [*self.pending, *cancelled]

    def record(self, number, values, version=None):
        """The type of an actor's state, and these values as one of that type."""
        state = self.versions[self.version if version is None else version][number].state
        return state, state.of(*values)

    def ticks(self, call):
        values = self.state.get((call.actor, call.key))
        return values and values[len(self.actors[call.actor].fields) + 1]

    def is_sound(self, state):
        return all(values[len(self.actors[at].fields)] for (at, _), values in state.items())

    def end_step(self):
        self.history.append((self.version, self.state))

    def upgrade(self):
        self.version += 1
        self.state = {
            (number, key): _upgraded(self.actors[number], values)
            for (number, key), values in self.state.items()
        }
        parked, self.parked = self.parked, []
        for call in parked:  # The new build tries them again, and they fail as before.
            self._run_later(call)

    def retry_dropped(self, dropped):
        """Retry the oldest in that list that has its actor. Return its number, if there is one."""
        for number, call in enumerate(dropped):
            if call.route != "returned" and not any(call is orphan for orphan in self.orphans):
                self._run_later(dropped.pop(number))
                return number
        return None

    def retry_given_up(self, number):
        """Return whether it can be retried. If so, its next attempt succeeds."""
        if any(self.given_up[number] is orphan for orphan in self.orphans):
            return False
        self._ignore_result(self.given_up.pop(number))
        return True

    def _ignore_result(self, call):
        actor = self.actors[call.actor]
        type_ = later_type(actor, actor.fields[call.field], call.route)
        sent = (call.actor, call.key), (type_, type_.of(call.value, call.ending))
        self._log(self.state, "effect", None, *sent, "OK")

    def message(self, call):
        """The type of a call's command, and the command."""
        actor = self.actors[call.actor]
        type_ = command_type(actor, actor.fields[call.field], call.route)
        key = [actor.python_key(call.key)] * ROUTES[call.route].is_function
        return type_, type_.of(*key, call.value, call.ending)

    def reaches_handler(self, call, via, caller):
        """Imports and posts are not checked, and the app's functions have no guards."""
        is_checked = via not in ("import", "post") and not ROUTES[call.route].is_function
        return not is_checked or self._admits(call, caller)

    def _admits(self, call, caller):
        fields = self.actors[call.actor].fields
        return GUARDS[fields[call.field].allow](caller, self._values(call)[len(fields)])

    def run(self, call, via, caller):
        """Run a call's command and whatever it sets off. Return the command's run."""
        actor, route = self.actors[call.actor], ROUTES[call.route]
        declared, before = actor.fields[call.field], self.state
        if not self.reaches_handler(call, via, caller):
            sent = (call.actor, call.key), self.message(call)
            command = self._log(before, via, caller, *sent, "FORBIDDEN", has_reached_handler=False)
            if via == "on_leave":
                self.tick(call, via, caller, "left")
            return command
        if route.is_guarded and not self._admits(call, caller):
            status, reason = "FORBIDDEN", None
        else:
            status, reason = ("OK", None) if route.later else self._write(call)
        if call.route == "catch" and call.ending in ("reject", "forbid", "raise"):
            status, reason = "OK", None
        reply = None
        if status == "OK" and call.route != "delete":
            self._update(call, {})
            if route.has_reply:
                reply = reply_of(actor, declared, self.state[call.actor, call.key][call.field])
        address = (None, None) if route.is_function else (call.actor, call.key)
        outcome = status, reason, route_reply_type(actor, declared, call.route), reply
        command = self._log(before, via, caller, address, self.message(call), *outcome)
        if route.later == "never":
            self.pending.append(call)
        elif route.later == "given up":
            self.given_up.append(call)
            self._ignore_result(call)
        elif route.later == "job":
            self._run_job(call)
        elif route.later == "roll_call":
            self._call_the_roll(call)
        elif route.later and route.later != "attempt":
            self._run_later(call)
        if route.later == "timer":
            self.tick(call, "timer", None, "tick")
        if via == "on_leave":
            self.tick(call, via, caller, "left")
        return command

    def cancel_attempt(self, call, effect_key):
        type_ = cancel_type(self.actors[call.actor])
        sent = (call.actor, call.key), (type_, type_.of(effect_key))
        self._log(self.state, "client", CONFIDANT, *sent, "OK")
        self._run_later(call)

    def _run_job(self, call):
        keys = [key for number, key in self.state if number == call.actor]
        statuses = [self._run_later(evolve(call, key=key)).status for key in keys]
        self.jobs.append((call, *map(statuses.count, ("OK", "REJECTED", "FAILED"))))
        self.tick(call, "job", None, "tick")

    def _call_the_roll(self, call):
        names = [name for at in roster(self.versions[0]) for name in self.state if name[0] == at]
        sound = [name for name in names if self.is_sound({name: self.state[name]})]
        for number, key in names:
            if (number, key) in sound:
                self.tick(evolve(call, actor=number, key=key), "job", None, ANSWER)
            else:
                type_ = Class(self.actors[number].message_name(ANSWER), ())
                sent = (number, key), (type_, type_.of())
                self._log(self.state, "job", None, *sent, "REJECTED", REASON)
        self.jobs.append((call, len(sound), len(names) - len(sound), 0))
        self.tick(call, "job", None, "tick")

    def _run_later(self, call):
        actor, before, later = self.actors[call.actor], self.state, ROUTES[call.route].later
        status, reason = self._write(call)
        if status == "FORBIDDEN":
            status, reason = "FAILED", None
        if later == "schedule":
            self._update(call, {len(actor.fields) + 1: self.ticks(call) + 1})
        if status == "FAILED" and later != "job":
            self.parked.append(call)
        elif status == "REJECTED" and later in (*EFFECTS, "returned"):
            self.dropped.append(call)
        elif status == "REJECTED" and later == "timer":
            self.dropped_timers.append(call)
        type_ = later_type(actor, actor.fields[call.field], call.route)
        message = type_, type_.of(call.value, call.ending)
        outcome = status, reason, NONE, None, ROUTES[call.route].attempts is not None
        return self._log(before, LATER[later], None, (call.actor, call.key), message, *outcome)

    def is_missing(self, call):
        """Whether the call's actor has yet to be created by a command of its own."""
        return self.actors[call.actor].needs_creating and (call.actor, call.key) not in self.state

    def create(self, call):
        self._run_without_arguments(call, "client", CONFIDANT, CREATE, {})

    def tick(self, call, via, caller, method):
        changes = {len(self.actors[call.actor].fields) + 1: (self.ticks(call) or 0) + 1}
        self._run_without_arguments(call, via, caller, method, changes)

    def _run_without_arguments(self, call, via, caller, method, changes):
        type_, before = Class(self.actors[call.actor].message_name(method), ()), self.state
        self._update(call, changes)
        self._log(before, via, caller, (call.actor, call.key), (type_, type_.of()), "OK")

    def _log(self, before, via, caller, address, message, *outcome, **details):
        step = len(self.history)
        run = Run(step, self.version, via, caller, *address, *message, *outcome, **details)
        self.runs.append(run)
        for name, values in self.state.items():
            for number, value in enumerate(values if values is not before.get(name) else ()):
                if name not in before or source(before[name][number]) != source(value):
                    self.last_writes[*name, number] = run
        return run

    def _values(self, call):
        defaults = tuple(declared.default for declared in self.actors[call.actor].all_fields)
        return self.state.get((call.actor, call.key), defaults)

    def _update(self, call, changes):
        values = tuple(changes.get(at, value) for at, value in enumerate(self._values(call)))
        self.state = self.state | {(call.actor, call.key): values}

    def _write(self, call):
        """Make the call's write unless it is rolled back; return its status and reason."""
        actor, value = self.actors[call.actor], call.value
        declared, name = actor.fields[call.field], (call.actor, call.key)
        if ENDINGS[call.ending] != "OK":
            return ENDINGS[call.ending], REASON if call.ending in ("reject", "forbid") else None
        if call.route == "merge" and declared.type.kind in ("list", "deque"):
            value = self._values(call)[call.field] + value
        elif call.route == "merge" and declared.type.kind in (
            "set",
            "dict",
            "defaultdict",
            "Table",
        ):
            value = self._values(call)[call.field] | value
        if call.route == "delete":
            self.state = {other: values for other, values in self.state.items() if other != name}
            dropped = (*self.dropped, *self.dropped_timers, *self.given_up)
            self.orphans += [other for other in dropped if (other.actor, other.key) == name]
            # Its timers and effects go with it, but a post that has come back stays parked.
            stays = lambda other: (other.actor, other.key) != name or other.route == "returned"
            self.parked, self.pending = (
                [*filter(stays, self.parked)],
                [*filter(stays, self.pending)],
            )
        else:
            is_unique = declared.index == "unique" and value is not None
            if is_unique and set(self.find(call.actor, call.field, value)) - {call.key}:
                return "REJECTED", None
            is_sound = call.ending != "break the invariant"
            self._update(call, {call.field: value, len(actor.fields): is_sound})
            if actor.diary:
                entries = self._values(call)[actor.diary_number]
                entry = actor.diary.entry(call.field, call.value, len(self.history))
                self._update(call, {actor.diary_number: [*entries, entry]})
        self.events.append(Emitted(len(self.history), self.version, call))
        return "OK", None

    def _column(self, actor, number):
        return {key: values[number] for (at, key), values in self.state.items() if at == actor}

    def find(self, actor, number, value):
        """The keys of the actors whose field equals the value."""
        keys = (key for key, held in self._column(actor, number).items() if held == value)
        return sorted(keys, key=lambda key: rank_of_key(self.actors[actor], key))

    def ordered(self, actor, number):
        """The keys of all actors, by the field's value and then by key."""
        type_, column = self.actors[actor], self._column(actor, number)
        return sorted(
            column, key=lambda key: (rank(type_, number, column[key]), rank_of_key(type_, key))
        )

    def search(self, actor, search):
        rows = {key: values for (at, key), values in self.state.items() if at == actor}
        return search.result(self.actors[actor], rows)
