"""The commands of one `ask_many` call: it keeps the window full, and returns outcomes in order.

The *window* is the number of requests that a session may have in flight. A batch reads no more of
its input than fits into the window, so its memory use is constant. However the call ends, each
command that it took from its input has an outcome. No I/O; both clients use it.

A client calls `add` with as many commands as there is `room` for, and `take` whenever replies have
arrived. It ends with `close`. A *stream* is a batch without a deadline for the whole call
(`deadline_s` is infinite). Calling a request, as in `request(None, error)`, settles it with that
error.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager
from itertools import islice
from math import inf
from typing import Any, TypeAlias, TypeVar

from attrs import define, field

from ...actors._native import encode_request, submit_pairs, take_replies
from ...actors.errors import Rejected
from ...actors.fields.text_keys import Key
from ...actors.message import Command
from . import tracing
from .errors import ClientError, Overloaded, SessionExpired, overloaded
from .request import Request
from .session import Session
from .session_renewal import IN_DOUBT

Reply = TypeVar("Reply")
Item: TypeAlias = tuple[Key, Command[Reply]] | Command[Reply]
"""A key and a command, or the command of a function, which has no key."""

CHUNK = 512
"""How many commands are encoded before they are sent. The cluster can then work on them while the
client encodes the next ones."""
STREAM_START, STREAM_GROWTH = 16, 8
"""A stream begins with this many commands in flight, and each reply allows this many more. Its
commands' deadlines run from when they are read, so it must not read far ahead of slow handlers."""


@define(eq=False)
class Batch:
    """The commands of one `ask_many` call.

    The functions in its fields are the ones that cluster_client.py uses for a single call.
    """

    session: Session
    encode: Callable[[Any, Any, bool], Request]
    outcome: Callable[[Request], Any]
    withdraw: Callable[[Request], Any]
    routes: dict[type, Any]
    """The message classes that C can encode by itself, each with its route (codec.py)."""
    is_traced: bool = False
    caller: str | None = None
    """The caller for whom the commands are sent, or None for the session's own caller."""
    notice_idleness: Callable[[], None] = lambda: None
    """Makes the next commands wait for a check of the session, if it has been unused for so long
    that it may have expired."""
    deadline_s: float = field(default=inf, init=False)
    """When the whole call is due, unless each command has a deadline of its own."""
    _added: int = field(default=0, init=False)
    """How many commands this call has read from its input."""
    _span: Any = field(default=None, init=False)
    """The span of the batch, until it has the position of the first reply."""
    requests: deque[Request] = field(factory=deque[Request], init=False)
    """The requests whose outcomes were not taken yet, in order."""
    outcomes: list[Any] = field(factory=list[Any], init=False)
    """The outcomes that were taken, until the client removes them; an exception is a failure."""
    input_error: Exception | None = field(default=None, init=False)
    """What the input raised. The client raises it once the earlier commands have outcomes."""
    is_stopped: bool = field(default=False, init=False)
    """Whether the caller wants no more of the input to be read."""
    _taking: tuple[Request | None, int] = field(default=(None, 0), init=False)
    """The request that `take` handled last, and the index of its outcome in `outcomes`. With these,
    `close` can tell whether a signal has interrupted `take`."""
    _gaps: int = field(default=0, init=False)
    """The value of `Session.gaps` when this batch last looked at it. That counter rises whenever an
    expired session fails commands."""
    _has_gap: bool = field(default=False, init=False)
    """Whether a command of this call has failed because the session expired. No later command may
    then overtake it."""
    _is_given_up: bool = field(default=False, init=False)
    """Whether a command of this call has failed with Overloaded. The rest of the input then fails
    in the same way."""

    @contextmanager
    def traced(self) -> Generator[None]:
        """Wrap the whole call in one tracing span, since a span costs more than a command."""
        if not self.is_traced:
            yield
            return
        span = self._span = tracing.start("ask_many", "CLIENT", {})
        try:
            yield
        except Exception as error:
            tracing.end(span, error)
            raise
        finally:
            tracing.end(span)

    def _end_input(self, error: Exception) -> None:
        self.input_error = error

    @property
    def room(self) -> int:
        """How many commands to add now. If other calls fill the window, one command is still added,
        to wait in line with theirs."""
        if self._is_too_late:
            # The rest of the input fails unsent, once the earlier commands have their outcomes.
            return 0 if self.requests else CHUNK
        window = self.session.window
        is_stream = self.deadline_s == inf
        if is_stream:
            finished = self._added - len(self.requests)
            window = min(window, STREAM_START + STREAM_GROWTH * finished)
        room = min(CHUNK, self.session.room, window - len(self.requests))
        room_min = 0 if self.requests else 1
        return max(room, room_min)

    @property
    def _is_too_late(self) -> bool:
        """Whether overload has made this call miss its deadline, so that its remaining commands
        fail unsent."""
        return self._is_given_up or self.deadline_s <= self.session.missed_deadline_s

    def add(self, pairs: Iterable[Item[Any]], count: int) -> list[Request]:
        """Submit up to `count` commands, and return their requests, the newest first.

        A command that cannot be encoded has the error as its outcome. If `pairs` itself raises an
        error, the input ends, and the error is kept in `input_error`.
        """
        self.notice_idleness()
        self._notice_gap()
        submit = _fail_behind_gap if self._has_gap else self.session.submit
        if self._is_too_late:
            submit = _fail_as_overloaded
        encode, append = self.encode, self.requests.append
        routes = self.routes
        count_before = len(self.requests)
        unread = islice(pairs, count)
        # C submits the ordinary items. It returns the first other item, alone in a tuple, or an
        # empty tuple at the end of `unread`.
        while unusual := submit_pairs(routes, unread, append, submit, self._end_input, self.caller):
            # The command of a function has no key. It is passed as the key, as in `ask(command)`.
            key, command = (*unusual, None) if isinstance(unusual[0], Command) else unusual[0]
            try:
                request = encode_request(routes, key, command, False, self.caller)
                request = request or encode(key, command, False)
            except Exception as error:
                if not _raises_again(error, encode, key, command, False):
                    raise
                # An empty request holds the error, so that the outcomes stay in order.
                request = Request(0, b"", b"")
                request(None, error)
            append(request)
            submit(request)
        if self.requests:
            self.session.open_batches.add(self)
        self.notice_idleness()  # Check again, since reading the input may have taken any time.
        added = len(self.requests) - count_before
        self._added += added
        return list(islice(reversed(self.requests), added))

    def _notice_gap(self) -> None:
        """Find out whether one of this call's commands has failed because the session expired.
        Failures of other calls' commands do not matter here."""
        if self._gaps != self.session.gaps:
            self._has_gap = self._has_gap or any(map(_has_expired, self.requests))
            self._gaps = self.session.gaps

    def take(self, *, overdue: bool = False) -> None:
        """Move the outcomes that are known to `outcomes`, up to the first that is not.

        `overdue`: the deadline has passed, so give up on the remaining requests as well.
        """
        self._notice_gap()
        requests, outcomes = self.requests, self.outcomes
        if self._span is not None and requests and requests[0].settled:
            tracing.note_position(self._span, requests[0].reply)
            self._span = None
        # C moves the ordinary outcomes. The loop handles each request at which C stops.
        take_replies(requests, outcomes)
        while requests and (overdue or requests[0].settled or requests[0].overdue):
            request = requests[0]
            self._taking = request, len(outcomes)
            try:
                outcome = request.outcome() if request.is_ready else self.outcome(request)
            except Overloaded as error:
                # A stream goes on after an overload, since each of its commands has its own
                # deadline.
                outcome, self._is_given_up = error, self.deadline_s < inf
            except (Rejected, ClientError) as error:
                outcome = error
            except Exception as error:
                if not (request.settled and _raises_again(error, request.outcome)):
                    raise
                outcome = error
            outcomes.append(outcome)
            requests.popleft()
            take_replies(requests, outcomes)
        if not requests:
            self.session.open_batches.discard(self)

    def close(self) -> list[Any]:
        """The call has ended: return all outcomes that the client has not removed. Commands that were
        not sent yet never will be."""
        request, position = self._taking
        if self.requests and self.requests[0] is request and len(self.outcomes) > position:
            self.requests.popleft()  # A signal interrupted `take` between its last two steps.
        self.outcomes += map(self.withdraw, self.requests)
        self.requests.clear()
        self.session.open_batches.discard(self)
        return self.outcomes


def _has_expired(request: Request) -> bool:
    if request.settled and request.reply is None:
        try:
            request.outcome()
        except Exception as error:  # noqa: BLE001 - It is the outcome.
            return isinstance(error, SessionExpired)
    return False


def _fail_behind_gap(request: Request) -> None:
    request(None, SessionExpired(IN_DOUBT))


def _fail_as_overloaded(request: Request) -> None:
    request(None, overloaded(is_query=False))


def _raises_again(error: Exception, function: Callable[..., Any], *arguments: Any) -> bool:
    """Return whether calling the function again raises the same kind of error.

    If it does not, the error came from a signal handler, and must end the whole batch instead of
    becoming one command's outcome.
    """
    try:
        function(*arguments)
    except type(error):
        return True
    return False
