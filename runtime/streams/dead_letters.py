"""Moves dead letters from the cluster into their file, and retries them.

A *dead letter* is a message that an importer has consumed from its source, but that could not be
applied. The cluster remembers only the position and the reason of a source's last DEAD_LETTERS_MAX
dead letters. The importer *stores* each in a file, together with the message itself. The cluster
accepts no further message while that many are unstored (actors/machine/requests/imports.py), so
none is lost, no matter when an importer dies.

The cluster counts each retry in the same step that runs it. So a dead letter is retried only once.
If it fails again, it becomes a new dead letter, whose position is RETRY_MARK followed by the old
one's number.

A source's dead letters are numbered from 1. The cluster keeps two marks in the source's `tracking`:
the letters up to `stored` are in a file, and those up to `retried` have been retried or discarded.
`store` advances the first mark, and `Retrier` the second. `tracking` is None until an importer with
a file of dead letters has run. Its `series` tells these letters apart from those of another
cluster, or of an earlier import under the same name.

A `DeadLetter` is the cluster's record, which lacks the message. A `Letter` is a line of the file.
"""

from collections.abc import Iterator, Mapping
from itertools import islice
from zlib import crc32

from attrs import define, evolve, field

from ...actors.limits import DEAD_LETTERS_MAX
from ...actors.machine_state.streams import RETRY_MARK, DeadLetter
from ...actors.system_messages.system_requests import (
    ReadSource,
    RetryDeadLetter,
    SourceState,
    StoredDeadLetters,
)
from ..client.service_client import ServiceClient
from ..errors import OperatorError
from .dead_letter_file import DeadLetterFile, Letter
from .records import Content, MessageReader
from .stream import BATCH_MAX

WINDOW_MAX = 10_000
"""The most messages that are sent at once, as one *window*. After each window, an importer waits
for a round trip."""
LOST = "the source had lost this message before it could be stored"


def unstored(state: SourceState) -> list[tuple[int, DeadLetter]]:
    """Return the dead letters that only the cluster knows, with their numbers."""
    letters, tracking = state.source.dead_letters, state.tracking
    if tracking is None:
        return []
    # `set_aside` counts all of the source's dead letters, so it is the number of the last one.
    first_number = state.source.set_aside - len(letters) + 1
    numbered = enumerate(letters, first_number)
    return [(number, letter) for number, letter in numbered if number > tracking.stored]


def next_window(sent: int, failed: int) -> int:
    """Return how many messages to send next, given that `failed` of the last `sent` became dead
    letters. At that rate, the window yields about half as many dead letters as would make the
    cluster refuse the rest."""
    return max(DEAD_LETTERS_MAX, min(WINDOW_MAX, sent * DEAD_LETTERS_MAX // (1 + 2 * failed)))


async def store(
    cluster: ServiceClient,
    file: DeadLetterFile,
    name: str,
    messages: Mapping[str, bytes | None],
    retried: Mapping[int, Letter] = {},
) -> SourceState:
    """Store the source's new dead letters, and return the source's state after that.

    `messages` holds the messages by their position, and storing stops at the first dead letter
    whose message is not there. `retried` holds letters that were just retried, so that the file
    need not be searched for them.
    """
    state = await cluster.query(ReadSource(name))
    if not unstored(state):
        return state
    async with file.locked() as locked:
        state = await cluster.query(ReadSource(name))  # Another process may have been faster.
        pending, tracking = unstored(state), state.tracking
        if tracking is None:
            return state
        # A letter that comes from a failed retry takes its position and its message from the letter
        # that was retried. Fetch the retried letters that the caller has not passed in. The number
        # 0 stands for a letter that came from the source, and not from a retry.
        wanted = {_retried_number(dead) for _, dead in pending} - {0, *retried}
        if wanted:
            stored_letters = file.letters(name, tracking.series, min(wanted) - 1, max(wanted))
            retried = {
                **retried,
                **{stored.number: stored for stored in stored_letters if stored.number in wanted},
            }
        letters: list[Letter] = []
        for number, dead in pending:
            retried_number = _retried_number(dead)
            earlier = retried.get(retried_number)
            if earlier is not None:
                position, message = earlier.position, earlier.message
            elif dead.position in messages or retried_number:
                # If the retried letter is in another file, this one is stored without its message.
                position, message = dead.position, messages.get(dead.position)
            else:
                break
            letter = Letter(name, tracking.series, number, position, dead.reason)
            letters.append(letter.with_message(message))
        if not letters:
            return state
        file.append(locked, letters)
        if (missed := letters[0].number - tracking.stored - 1) > 0:
            warning = f"An importer of an older release has not stored {missed} dead letters."
            cluster.report("warning", warning)
        await cluster.ask_or_end(StoredDeadLetters(name, tracking.series, letters[-1].number))
    return evolve(state, tracking=evolve(tracking, stored=letters[-1].number))


def _retried_number(letter: DeadLetter) -> int:
    """Return the number of the dead letter whose retry has led to this one, or 0 if this one came
    from the source."""
    return int(letter.position[1:]) if letter.position.startswith(RETRY_MARK) else 0


async def check_app(cluster: ServiceClient, read: MessageReader, name: str) -> None:
    """Raise OperatorError if the app's classes here differ from the cluster's, since good messages
    would then fail."""
    checksum = crc32(read.app.written.schema_json())
    if (await cluster.query(ReadSource(name))).schema_checksum != checksum:
        raise OperatorError(
            f"App {read.app.name!r} has different classes here than in the active build: start "
            "the importer with the cluster's code. No message is lost."
        )


def waiting(file: DeadLetterFile, name: str, state: SourceState) -> Iterator[Letter]:
    """Yield the source's dead letters in this file that were neither retried nor discarded."""
    if (tracking := state.tracking) is not None:
        yield from file.letters(name, tracking.series, tracking.retried, tracking.stored)


@define(eq=False)
class Retrier:
    """Retries, in order, the dead letters that a source has when the retry begins."""

    cluster: ServiceClient
    file: DeadLetterFile
    read: MessageReader
    name: str
    retried: int = field(default=0, init=False)
    """How many letters this retrier has had the cluster run again."""
    failed: int = field(default=0, init=False)
    """How many of those have become dead letters again."""

    async def run(self) -> None:
        """Retry each dead letter once. Raises OperatorError."""
        await check_app(self.cluster, self.read, self.name)
        state = await self._store({})
        if (initial_tracking := state.tracking) is None:
            return
        letters = waiting(self.file, self.name, state)
        window = DEAD_LETTERS_MAX
        retried_up_to = initial_tracking.retried
        batch: list[Letter] = []
        # `retried_up_to` is the number of the last letter that the cluster has counted as retried.
        # Letters beyond it stay in `batch`, and are sent again along with the next ones.
        while True:
            room = max(0, window - len(batch))
            batch.extend(islice(letters, room))
            if not batch:
                break
            if batch[0].number > retried_up_to + 1:
                raise self._missing(retried_up_to + 1, batch[0].number - 1)
            replies = await self.cluster.ask_all(
                [self._request(letter) for letter in batch[:window]]
            )
            state = await self._store({letter.number: letter for letter in batch})
            if state.tracking is None or state.tracking.series != initial_tracking.series:
                raise OperatorError(f"The cluster was told to forget {self.name!r}.")
            failed = sum(
                _retried_number(dead) > retried_up_to for dead in state.source.dead_letters
            )
            retried = sum(reply.changed for reply in replies)
            self.retried += retried
            self.failed += failed
            # The window is capped because, unlike an importer's batches, these are not limited in
            # bytes.
            window = min(BATCH_MAX, next_window(retried, failed))
            retried_up_to = state.tracking.retried
            batch = [letter for letter in batch if letter.number > retried_up_to]
        if retried_up_to < initial_tracking.stored:
            raise self._missing(retried_up_to + 1, initial_tracking.stored)

    def _request(self, letter: Letter) -> RetryDeadLetter:
        message = letter.message
        bytes_max = self.cluster.message_bytes_max
        content = Content(unreadable=LOST) if message is None else self.read(message, bytes_max)
        position = letter.position
        # The letter's position in the stream is unknown, since the first letter for this message is
        # in another file.
        if position.startswith(RETRY_MARK):
            position = ""
        checksum = crc32(message or b"")
        return RetryDeadLetter(
            self.name, letter.series, letter.number, *content, position, checksum
        )

    async def _store(self, retried: Mapping[int, Letter]) -> SourceState:
        """Store the letters of failed retries, and return the source's state. Only the importer has
        the messages of any other unstored letters, so wait until it has stored those."""
        outage = self.cluster.outage_of(f"the importer of {self.name!r}")
        while unstored(state := await store(self.cluster, self.file, self.name, {}, retried)):
            await outage.wait(
                ConnectionError("it has not stored its last dead letters yet: start that importer")
            )
        return state

    def _missing(self, first: int, last: int) -> OperatorError:
        return OperatorError(
            f"Dead letters {first} to {last} of {self.name!r} are not in {self.file.path}. Name "
            f"the file of the importer that stored them, or discard them: --discard {last}."
        )
