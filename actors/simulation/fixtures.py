"""Reads the history of a `Folded` that a test has prepared, so that a search can start from it.

A `Folded` runs an App in one process for a test, and keeps the log that it writes. A `Scenario` is
a `Folded` that also checks invariants. The prepared one is the *fixture*, which the user passes as
`simulate(start=...)`. The simulation's search needs the fixture as steps (steps.py), so that it can
vary and shrink them. The steps come from the fixture's log, and from `Scenario.noted_calls` for the
calls that the log does not show.

Each step is taken on a second scenario, the *copy*, as soon as it is read. It writes the same
entries there, so the length of the copy's log says which entry to read next. The fixture itself
never changes.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import takewhile

from attrs import evolve

from ..effect import GaveUp
from ..limits import SECOND_NS, Limits
from ..machine.interruptions import LoggedEntry
from ..machine.requests.system import DECODERS
from ..post import Post
from ..protocol.slot_layout import COMMAND, EntryKind, SlotType
from ..protocol.time_bodies import Paced, decode, read_batch
from ..schema.routes import NO_KEY, decode_key
from ..system_messages.system_requests import (
    SYSTEM,
    FinishEffect,
    GiveUpEffect,
    ImportMessage,
    ReadSource,
)
from ..testing import SESSION, CommandFailed, Folded, slots_of
from . import steps
from .run import Trial, pending_effects
from .scenario import Scenario
from .steps import (
    Advance,
    Ask,
    Call,
    Finish,
    FireTimers,
    Outage,
    ReturnPost,
    RunJobs,
    Setup,
    Step,
    Upgrade,
)

LOGGED_CALLS = ("connect", "ask_system")
"""The calls that the log records. Any other `Call` leaves a state that the log does not explain."""


def starting_from(fixture: object, setup: Setup) -> Setup:
    """Return the setup with the fixture's settings and steps. Raise ValueError if the steps cannot
    be repeated."""
    if not isinstance(fixture, Folded):
        raise TypeError(f"`start` is a Folded or a Scenario, not {fixture!r}")
    if fixture.apps not in ([setup.app], [setup.previous], [setup.previous, setup.app]):
        raise ValueError(
            "`start` runs another App: create it with the App that you simulate, or with "
            "`previous`, and upgrade it at most once"
        )
    upgrades = fixture.apps[0] is not setup.app
    setup = evolve(setup, seed=fixture.machine.seed, time_ns=fixture.log[0].time_ns)
    setup = evolve(setup, fixture_entries_count=len(fixture.log))
    if setup.limits is None and fixture.machine.limits != Limits():
        setup = evolve(setup, limits=fixture.machine.limits)
    if isinstance(fixture, Scenario):
        setup = evolve(setup, time_ns=fixture.started_ns)
        if fixture.apps[-1] is setup.app:
            invariants = dict.fromkeys((*setup.invariants, *fixture.added_invariants))
            setup = evolve(setup, invariants=tuple(invariants))

    copy = steps.begin(setup, upgrades, Trial)
    copy.checks_invariants = False
    history = list(_Reader(fixture, copy, setup).read())
    if _actors_of(copy) != _actors_of(fixture):
        raise ValueError(
            "repeating the steps of `start` does not lead to the same state. If the fixture "
            "assigns to an actor's fields, send a command instead. Otherwise, look for "
            "nondeterminism with `check_replay()`"
        )
    if upgrades and Upgrade() not in history:
        history.append(Upgrade())

    # The steps up to the last unlogged call become `given`, which the search never changes.
    given_count = 0
    for count, step in enumerate(history, 1):
        if isinstance(step, Call) and step.method not in LOGGED_CALLS:
            given_count = count
    if given_count and setup.previous is not None:
        raise ValueError("with `previous`, prepare `start` without `given` and `ask_trusted`")
    return evolve(setup, given=tuple(history[:given_count]), fixture=tuple(history[given_count:]))


def _actors_of(fold: Folded) -> dict[tuple[int, bytes], bytes]:
    return {
        (type_id, key): fold.machine.app.actor_types[type_id].encode(instance)
        for type_id, instances in fold.machine.state.actors.items()
        for key, instance in instances.items()
    }


class _Reader:
    """A reader that turns a fixture's log into steps. The length of the copy's log is the reader's
    position in the fixture's log."""

    def __init__(self, fixture: Folded, copy: Trial, setup: Setup) -> None:
        self._fixture = fixture
        self._copy = copy
        self._setup = setup
        self._noted = deque(fixture.noted_calls if isinstance(fixture, Scenario) else ())
        self._callers = {SESSION: ""}
        """The caller of each session in the log."""
        for entry in fixture.log:
            if entry.kind == EntryKind.COMMANDS:
                command = _Command(entry)
                if command.opens_session:
                    self._callers[command.session] = command.key.decode()

    def read(self) -> Iterator[Step]:
        """Yield the fixture's steps in order, and take each on the copy."""
        log = self._fixture.log
        while self._noted or len(self._copy.log) < len(log):
            position = len(self._copy.log)
            if self._noted and self._noted[0].position <= position:
                yield self._take(self._noted_step())
            elif log[position].kind == EntryKind.TIME and not read_batch(log[position].body):
                # The entry fires timers, and is not a batch of jobs.
                if firing := self._firing_at(position):
                    yield self._take(firing)
                else:
                    yield self._advance()
            else:
                yield self._take(self._step_at(position))
                if len(self._copy.log) == position:
                    raise _unrepeatable(position)

    def _take(self, step: Step) -> Step:
        # The search will meet this failure again, and report it with a test.
        with suppress(CommandFailed):
            steps.run(step, self._copy, self._setup)
        return step

    def _noted_step(self) -> Step:
        call = self._noted.popleft()
        if call.method == "attempt":
            return Ask(*call.arguments)
        if call.method == "return_post":
            post, reason = call.arguments
            return ReturnPost(self._copy.posts.index(post), reason)
        return Call(call.method, call.arguments, call.keywords)

    def _firing_at(self, position: int) -> FireTimers | None:
        """Return a FireTimers step if this entry for timers comes from `fire_timers`. Return None
        if it is part of an `advance`."""
        log = self._fixture.log
        # An entry's *pace* says how many timers of each handler it may fire (time_bodies.py). A
        # pace that allows only one timer comes from `fire_timers` with a count.
        pace = decode(log[position].body).pace or {}
        if 1 in pace.values():
            return FireTimers(1)
        time_ns = self._copy.time_ns
        entries = list(takewhile(lambda entry: entry.kind == EntryKind.TIME, log[position:]))
        # An `advance` would move the time, or end with an entry that has no pace.
        is_timeless = all(
            entry.time_ns == time_ns and isinstance(decode(entry.body), Paced) for entry in entries
        )
        return FireTimers() if is_timeless or self._copy.has_backlog else None

    def _advance(self) -> Advance:
        """Read one call of `advance`, which ends with an entry at which no timer is due. The length
        of the pause is known only at its end, so this applies the entries to the copy itself."""
        copy = self._copy
        began_ns = copy.time_ns
        for entry in self._fixture.log[len(copy.log) :]:
            if entry.kind != EntryKind.TIME:
                break
            deadline_ns = copy.machine.next_deadline_ns
            copy.time_ns = entry.time_ns
            copy.apply(entry.kind, entry.body)
            if not entry.body and (deadline_ns is None or deadline_ns > entry.time_ns):
                break
        return Advance((copy.time_ns - began_ns) / SECOND_NS, skips_idle=False)

    def _step_at(self, position: int) -> Step:
        entry = self._fixture.log[position]
        if entry.kind == EntryKind.COMMANDS:
            return self._command_at(position)
        if entry.kind == EntryKind.TERM_START:  # An outage ends with a new leader's first entry.
            return Outage((entry.time_ns - self._copy.time_ns) / SECOND_NS, backlog=True)
        if entry.kind == EntryKind.UPGRADE and self._copy.apps != self._fixture.apps:
            return Upgrade()
        if entry.kind == EntryKind.TIME:
            job_id, count = read_batch(entry.body)[0]
            for number, job in enumerate(self._copy.jobs):
                if job.id == job_id:
                    return RunJobs(count, number)
        raise _unrepeatable(position)

    def _command_at(self, position: int) -> Step:
        command = _Command(self._fixture.log[position])
        caller = self._callers[command.session]
        if command.opens_session:
            if self._is_followed_by_command(position, command.session):
                return self._command_at(position + 1)
            # The session is opened for a query, which is not in the log.
            return Call("connect", (caller,))
        if command.message_id == SYSTEM:  # Here `version` says which system request it is.
            return self._request(DECODERS[command.version](command.body))
        app = self._copy.app
        try:
            message = app.decode(command.message_id, command.body, command.version)
        except ValueError:
            raise _unrepeatable(position) from None
        actor = app.route_for(message.__class__).actor
        key = NO_KEY if actor.is_keyless else decode_key(actor.key, command.key)
        return Ask(key, message, caller)

    def _is_followed_by_command(self, position: int, session: bytes) -> bool:
        """Return whether a command of this session comes next, which would open the session by
        itself."""
        log = self._fixture.log
        following = position + 1
        if following == len(log) or (self._noted and self._noted[0].position == following):
            return False
        entry = log[following]
        return entry.kind == EntryKind.COMMANDS and _Command(entry).session == session

    def _request(self, request: object) -> Step:
        """Return the step for a system request, as a worker, an importer or an operator would send
        it."""
        if isinstance(request, FinishEffect | GiveUpEffect):
            for effect in pending_effects(self._copy):
                if effect.key == request.key:
                    return Finish(effect.cls, effect.number, self._result_in(request))
        if isinstance(request, ImportMessage) and request.post is not None:
            return self._carried(request, request.post)
        return Call("ask_system", (request,))

    def _carried(self, request: ImportMessage, arrived: Post) -> Step:
        """Return the step for a post (a command from another cluster) that `carry` has delivered.

        If it is one of the fixture's own posts that has failed, the step is a ReturnPost. That step
        does nothing in a history that has not sent the post, and returns it only once.
        """
        if arrived.failure is not None:
            for number, sent in enumerate(self._copy.posts):
                is_same_command = (sent.to, sent.command) == (request.sender, arrived.command)
                # These two items of a stamp are the index and the ordinal of the sending command.
                if is_same_command and sent.stamp[1:3] == arrived.posted:
                    return ReturnPost(number, arrived.failure)
        # A ReturnPost does not advance this source's position, so the request has to continue from
        # wherever the copy's source is now.
        source = self._copy.ask_system(ReadSource(request.source)).source
        return Call("ask_system", (evolve(request, previous=source.position),))

    def _result_in(self, request: FinishEffect | GiveUpEffect) -> object:
        if isinstance(request, GiveUpEffect):
            return GaveUp()
        outcome = request.outcome
        return self._copy.app.decode(outcome.message_id, outcome.body, outcome.version)


class _Command:
    """The command in an entry of a `Folded`, which is the entry's last slot. If it opens a session,
    its `key` is the session's caller."""

    def __init__(self, entry: LoggedEntry) -> None:
        slot = slots_of(entry.body)[-1]
        length, type_, message_id, session, _, _, key_length, version = COMMAND.unpack_from(slot)
        key_end = COMMAND.size + key_length
        self.opens_session: bool = type_ == SlotType.OPEN
        self.session: bytes = session
        self.message_id: int = message_id
        self.version: int = version
        self.key = slot[COMMAND.size : key_end]
        self.body = slot[key_end:length]


def _unrepeatable(position: int) -> ValueError:
    return ValueError(
        f"entry {position + 1} in the log of `start` cannot be repeated: prepare it without "
        "invalid arguments, refused upgrades and calls of `apply`"
    )
