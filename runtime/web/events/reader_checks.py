"""Asks the cluster whether the readers of events are in their actors' audiences now.

An actor's *audience* is the callers who may read its events. A *reader* is one subscription of a
page or a stream. It asks a `Question`, and gets `Verdicts`. `ReaderChecks` merges the waiting
questions, splits them into *parts* that each fit into one query, and hands out the answers.

Guarantees: each answer comes from a query that was sent after its question, and is used only once.
It comes from the build whose policy is in force, since another may name more readers and expose
less. One query is in flight at a time, for many readers, and each reader has at most one question
waiting. If an audience's function reads the time, and the leader cannot write the entry that would
bring the time up to date, that audience's readers wait, and other readers overtake them.
"""

import asyncio
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterator
from typing import NamedTuple

from attrs import define, field

from ....actors.codec.message_sizes import batch_bytes
from ....actors.system_messages.access_requests import AdmittedReaders, CheckReaders
from ...protocol.client_frames import Position
from ..cluster.cluster_calls import RETRY_S, ClusterCalls

ACTORS_MAX = 128
"""The most actors in one query, since the replica runs a function of the app for each."""
WRAPPER_BYTES = 128
ITEM_BYTES = 16
"""The most that a query's encoding adds to all of its actors, and to each key, sender or caller."""

GuardName = tuple[int, int]
"""An actor type, and the id of an event with its own guard, or 0 for the rule of that class."""
Origin = tuple[bytes, str | None]
"""The key of an actor, and the sender if its event stores one."""
Actor = tuple[GuardName, Origin]
"""One audience to check. A real actor counts once for each guard and each sender."""
Readers = dict[Actor, set[str]]
"""The callers to check against each audience."""


@define
class Verdicts:
    """What the cluster says about one caller. An origin that is not listed does not admit the
    caller."""

    admitting: dict[Origin, Position | None] = field(factory=dict[Origin, Position | None])
    """The origins that admit the caller, each with the position of its actor's first event that
    stores no callers. Any such event before that position is from a deleted actor."""
    doubtful: set[Origin] = field(factory=set[Origin])
    """The origins whose audience has given no verdict."""


VerdictsByReader = dict[tuple[GuardName, str], Verdicts]
"""The verdicts for each guard and caller."""


class PolicyOutdated(Exception):
    """Another build is active. The readers wait for its policy, which reconnects them if it differs."""


class Question(NamedTuple):
    """Which of these actors have the caller in their audience?"""

    caller: str
    guard: GuardName
    origins: set[Origin]
    answer: Callable[[Verdicts], None]
    """Receives the verdicts, which may include those for the same caller's other questions."""


@define(eq=False)
class ReaderChecks:
    """The questions of all readers."""

    calls: ClusterCalls
    warn: Callable[[str], None]
    build: int | None = field(default=None, init=False)
    """The checksum of the build that the policy has its rules from."""
    _waiting: OrderedDict[object, Question] = field(
        factory=OrderedDict[object, Question], init=False
    )
    _undecided: set[Actor] = field(factory=set[Actor], init=False)
    """The actors of the current questions whose audience needs a time that the leader cannot write."""
    _has_questions: asyncio.Event = field(factory=asyncio.Event, init=False)

    def ask(self, reader: object, question: Question) -> None:
        """Queue a reader's question."""
        self._waiting[reader] = question
        self._has_questions.set()

    def withdraw(self, reader: object) -> None:
        """Drop the question of a reader that has gone."""
        self._waiting.pop(reader, None)

    async def run(self) -> None:
        """Answer the questions in their order, until cancelled."""
        while True:
            await self._has_questions.wait()
            self._has_questions.clear()
            while self._waiting:
                await self._answer_oldest()

    async def _answer_oldest(self) -> None:
        """Put the oldest questions to the cluster together, and pass on the verdicts. A question
        with an undecided actor goes to the back of the queue. If the policy is outdated, all stay
        in their places."""
        questions: dict[object, Question] = {}
        readers: Readers = defaultdict(set)
        for reader, question in self._waiting.items():
            questions[reader] = question
            for origin in question.origins:
                readers[question.guard, origin].add(question.caller)
            if len(readers) >= ACTORS_MAX:
                break
        self._undecided.clear()
        try:
            verdicts = await self._verdicts(readers)
        except PolicyOutdated:
            await asyncio.sleep(RETRY_S)
            return
        for reader, (caller, guard, origins, answer) in questions.items():
            if reader not in self._waiting:
                continue
            if any((guard, origin) in self._undecided for origin in origins):
                self._waiting.move_to_end(reader)
                continue
            del self._waiting[reader]
            answer(verdicts[guard, caller])
        # No question was answered, so pause before asking again.
        if self._undecided and questions.keys() <= self._waiting.keys():
            await asyncio.sleep(RETRY_S)

    async def _verdicts(self, readers: Readers) -> VerdictsByReader:
        verdicts: VerdictsByReader = defaultdict(Verdicts)
        for part in _parts(readers, batch_bytes(self.calls.frame_bytes_max) - WRAPPER_BYTES):
            await self._check(part, verdicts)
        return verdicts

    async def _check(self, part: Readers, verdicts: VerdictsByReader) -> None:
        """Ask the cluster about one part, and add the answer to `verdicts`. If the query fails, ask
        about each of its actors alone. Raises PolicyOutdated."""
        _, answer = await self.calls.system_query(_request(part, self.build))
        if answer is None and len(part) > 1:
            # One slow guard must not cost the other actors their events.
            for actor, callers in part.items():
                await self._check({actor: callers}, verdicts)
        elif answer is None:
            self.warn(
                "The leader could not check who may read some events, so they are withheld. "
                "A guard may have exceeded --query-budget-ms."
            )
            (only_actor,) = part
            guard, origin = only_actor
            for caller in part[only_actor]:
                verdicts[guard, caller].doubtful.add(origin)
        elif answer.is_outdated:
            raise PolicyOutdated
        else:
            self._take_answer([*part], answer, verdicts)

    def _take_answer(
        self, asked: list[Actor], answer: AdmittedReaders, verdicts: VerdictsByReader
    ) -> None:
        """Add an answer to `verdicts`. It refers to each actor by its index in `asked`."""
        if answer.undecided:
            self.warn(f"Events wait for an audience that reads the time: {answer.obstacle}.")
            self._undecided.update(asked[number] for number in answer.undecided)
        admitted = zip(asked, answer.callers, answer.first_events, strict=True)
        for (guard, origin), callers, first_event in admitted:
            for caller in callers:
                verdicts[guard, caller].admitting[origin] = first_event
        for number, caller in answer.doubtful:
            guard, origin = asked[number]
            verdicts[guard, caller].doubtful.add(origin)


def _request(part: Readers, build: int | None) -> CheckReaders:
    """Make the query for one part. It takes the actors, events and senders as parallel lists."""
    actors: list[tuple[int, bytes, list[str]]] = []
    event_ids: list[int] = []
    senders: list[str | None] = []
    for (guard, origin), callers in part.items():
        actor_type, event_id = guard
        key, sender = origin
        actors.append((actor_type, key, [*callers]))
        event_ids.append(event_id)
        senders.append(sender)
    return CheckReaders(actors, build, tuple(event_ids), tuple(senders))


def _parts(readers: Readers, bytes_max: int) -> Iterator[Readers]:
    """Split the readers so that each part fits into one query."""
    part: Readers = {}
    size = 0
    for actor, callers in readers.items():
        _, (key, sender) = actor
        key_bytes = len(key) + len((sender or "").encode()) + 2 * ITEM_BYTES
        for caller in callers:
            caller_bytes = len(caller.encode()) + ITEM_BYTES
            is_one_actor_too_many = len(part) == ACTORS_MAX and actor not in part
            if is_one_actor_too_many or size + key_bytes + caller_bytes > bytes_max:
                yield part
                part, size = {}, 0
            if actor not in part:
                part[actor] = set()
                size += key_bytes
            part[actor].add(caller)
            size += caller_bytes
    yield part
