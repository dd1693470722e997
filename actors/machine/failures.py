"""The recent failures of handlers, with what the log must not hold: exception messages and stacks.

Python rewords its messages between versions, and stacks name files. So a FAILED reply says only which
handler raised which class, and that is what replicas compare and sessions keep. The message is added
on the way to the client. Every replica records the failures that it applies, so a new leader can
explain a reply that is requested again. Nothing here is state.
"""

import gc
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable
from contextlib import suppress
from traceback import walk_tb
from types import CellType, TracebackType
from typing import Any, NamedTuple, cast

from attrs import frozen

from .. import _native
from ..determinism.handler_calls import MACHINE
from ..errors import Rejected
from ..fields.text_keys import Key
from ..protocol.failure import Code, describe_error, encoded_text, reason_of
from ..protocol.slot_layout import HEADER, REPLY, SlotType, Status, reply_slot
from ..schema.routes import ActorType, decode_key

RECENT_MAX = 4_096
OWN_FOLDER = __file__.rpartition("machine")[0]
"""The folder of leftfold's actor library, whose frames are left out of the app's stacks."""
FRAMES_MAX = 30
ACTORS_SHOWN_MAX = 3


def stack_of(error: BaseException) -> tuple[tuple[str, int, str], ...]:
    """The file, line and function of each frame outside the machine, the innermost last."""
    stack = [
        (frame.f_code.co_filename, line, frame.f_code.co_qualname)
        for frame, line in walk_tb(error.__traceback__)
        if not str(frame.f_globals.get("__name__")).startswith(MACHINE)
    ]
    return tuple(stack[-FRAMES_MAX:])


def frames_of_the_app(stack: Iterable[tuple[str, int, str]]) -> list[tuple[str, int, str]]:
    """Return a stack without the frames of leftfold's actor library, such as a lookup that refuses
    its arguments."""
    return [frame for frame in stack if not frame[0].startswith(OWN_FOLDER)]


def traceback_of_the_app(error: BaseException | None) -> TracebackType | None:
    """The error's traceback without leftfold's frames, so that a debugger opens in the handler."""
    steps: list[TracebackType] = []
    step = None if error is None else error.__traceback__
    while step is not None:
        if not step.tb_frame.f_code.co_filename.startswith(OWN_FOLDER):
            steps.append(step)
        step = step.tb_next
    # A traceback is a linked list, so the copy is built from its innermost frame outward.
    rebuilt = None
    for step in reversed(steps):
        rebuilt = TracebackType(rebuilt, step.tb_frame, step.tb_lasti, step.tb_lineno)
    return rebuilt


def actors_reached(error: BaseException) -> list[str]:
    """Name the actors in the variables of the app's frames, the outermost first. Call it before
    the frames are cleared."""
    variables: list[Any] = []
    for frame, _ in walk_tb(error.__traceback__):
        if not frame.f_code.co_filename.startswith(OWN_FOLDER):
            # Reading `f_locals` could leave a copy of the variables, which would delay their
            # finalizers. A variable that a closure uses is inside a cell.
            for value in gc.get_referents(frame):
                variables += gc.get_referents(value) if type(value) is CellType else [value]
    names: dict[str, None] = {}
    for value in variables:
        if _native.ActorBase in type(cast(object, value)).__mro__:
            with suppress(Exception):  # An actor that the code has constructed itself has no key.
                names[f"{value.__class__.__name__} {value.key!r}"] = None
    return [*names][:ACTORS_SHOWN_MAX]


@frozen
class Failure:
    """A command, timer or result that was rolled back because of a bug; or a timer or result that
    was dropped, because its method raised `Rejected`."""

    index: int
    ordinal: int
    code: Code
    handler: str
    actor: str
    key: Key
    error: str
    """The name of the exception's class."""
    message: str
    stack: tuple[tuple[str, int, str], ...]
    """File, line and function, outermost first."""
    is_parked: bool
    """Whether the failed timer or result is kept for a retry."""

    @property
    def replicated(self) -> str:
        """The deterministic part of the failure."""
        where = f"index {self.index}, ordinal {self.ordinal}"
        return f"{self.code} {self.handler} at {where}: {self.error}"

    def __str__(self) -> str:
        return f"{self.replicated}: {self.message}" if self.message else self.replicated


class Raised(NamedTuple):
    """The exception of a failure or of a failed query, for the app's error tracker."""

    handler: str
    position: tuple[int, int] | None
    """The position of the command, or None for a query."""
    module: str
    """The module that defines the exception's class."""
    description: str
    """The name of that class, a colon and the message."""
    stack: tuple[tuple[str, int, str], ...]


class Failures:
    """The recent failures of one machine. A second instance records the timers and results that it
    has dropped."""

    def __init__(self, text_bytes_max: int) -> None:
        self.counts = Counter[str]()
        """How often each handler has failed since this process started."""
        self.unreported: dict[str, Failure] = {}
        """The latest failure of each handler, removed once it is reported to the operator."""
        self.recent = OrderedDict[tuple[int, int], Failure]()
        self.queries: dict[str, tuple[int, str]] = {}
        """How many queries of each handler have failed, and the last one's answer. Queries are in
        no log, so only this replica knows of them. An item is removed once it is reported."""
        self.raised = deque[Raised](maxlen=RECENT_MAX)
        """The exceptions, oldest first, until the logic process takes them."""
        self.interruption: BaseException | None = None
        """The last error that has ended an entry, after a complete rollback of its handler."""
        self._text_bytes_max = text_bytes_max

    def add(
        self,
        position: tuple[int, int],
        code: Code,
        handler: str,
        actor: ActorType,
        key: bytes,
        error: BaseException,
        is_parked: bool,
        explanation: str = "",
    ) -> Failure:
        """Record a failure. The exception is not kept, since its frames refer to the state.
        `explanation` takes the place of its description, and must name the same class."""
        description = explanation or describe_error(error)
        name, _, message = description.partition(": ")
        if code is Code.DROPPED:
            message = encoded_text(reason_of(error), self._text_bytes_max).decode()
        failure = Failure(
            *position,
            code,
            handler,
            actor.name,
            decode_key(actor.key, key),
            name,
            message,
            stack_of(error),
            is_parked,
        )
        self.counts[handler] += 1
        self.unreported[handler] = self.recent[position] = failure
        if len(self.recent) > RECENT_MAX:
            self.recent.popitem(last=False)
        if code not in (Code.DROPPED, Code.ORPHANED) and not isinstance(error, Rejected):
            module = type(error).__module__
            self.raised.append(Raised(handler, position, module, description, failure.stack))
        return failure

    def add_query(self, handler: str, answer: str, error: BaseException) -> None:
        """Record a query that has failed."""
        count, _ = self.queries.get(handler, (0, ""))
        self.queries[handler] = count + 1, answer[: self._text_bytes_max]
        module = type(error).__module__
        self.raised.append(Raised(handler, None, module, describe_error(error), stack_of(error)))

    def explain(self, run: bytes | bytearray) -> bytes | bytearray:
        """Return an entry's outputs as clients get them, with each exception's message added to its
        FAILED reply. The `run` is the entry's replies and events, each encoded as a *slot*."""
        if not self.recent:
            return run
        explained, at = bytearray(), 0
        while at < len(run):
            length, type_, _ = HEADER.unpack_from(run, at)
            slot = run[at : at + ((length + 7) & ~7)]  # Slots are padded to 8 bytes.
            at += len(slot)
            if type_ == SlotType.REPLY:
                _, _, _, session, request, index, ordinal, status, _ = REPLY.unpack_from(slot)
                failure = self.recent.get((index, ordinal)) if status == Status.FAILED else None
                if failure is not None:
                    text, position = encoded_text(failure, self._text_bytes_max), (index, ordinal)
                    slot = reply_slot(type_, 0, session, request, position, Status.FAILED, text)
            explained += slot
        return explained
