"""Keeps the state of earlier positions in the log, so that the console can replay any step quickly.

The *indexer* (indexer.py) replays the whole log once. From time to time it forks, and the fork, a
*checkpoint*, keeps the state machine as it was then. To show a *step* (one command, timer or
result), the console asks the nearest checkpoint before it to replay from there.

A fork costs the same for any size of state, while loading a snapshot does not. A checkpoint listens
on a socket in the private directory and forks again for each request, so answering never changes
it. All checkpoints die with the indexer.
"""

import gc
import os
import resource
import signal
import socket
import traceback
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any, NoReturn

import msgspec
from attrs import define, field

from ...runtime.errors import OperatorError
from ...runtime.replica.out_of_memory import make_expendable
from ...shm import die_with_parent

CHECKPOINTS_MAX = 48
PAGES_PER_TABLE = 512
"""How many pages one page table covers. Each fork has its own page tables."""
REQUEST_TIMEOUT_S = 120
RequestHandler = Callable[[dict[str, Any]], dict[str, Any]]


class CheckpointGone(OperatorError):
    """The checkpoint was dropped, or killed."""


@define
class Checkpoints:
    """Keeps a bounded number of checkpoints, evenly spaced by the work of replaying the log."""

    work: Path
    """The console's private directory, which has the checkpoints' sockets."""
    interval: int = 20_000
    """Commands and entries between two checkpoints. It doubles when there are too many."""
    pids: dict[int, int] = field(factory=dict[int, int], init=False)
    """The process id of each checkpoint, by the last step before it."""
    _faults: dict[int, int] = field(factory=dict[int, int], init=False)
    """The indexer's count of page faults when it forked each checkpoint, by the same keys."""

    def add(self, step: int, answer: RequestHandler) -> None:
        """Fork a checkpoint that answers requests with this function. If there is no room for it,
        drop every other checkpoint first.
        """
        while len(self.pids) >= 2 and not self._has_room():
            self.interval *= 2
            for dropped in list(self.pids)[1::2]:
                pid = self.pids.pop(dropped)
                del self._faults[dropped]
                os.kill(pid, signal.SIGKILL)
                os.waitpid(pid, 0)
        with socket.socket(socket.AF_UNIX) as listener:
            _with_address(self.work, step, listener.bind)
            listener.listen()
            parent = os.getpid()
            pid = os.fork()
            if not pid:
                _serve(listener, answer, parent)
        self.pids[step], self._faults[step] = pid, _page_faults()

    def _has_room(self) -> bool:
        """Return whether all checkpoints and one more would fit in half the memory."""
        resident_pages = int(Path("/proc/self/statm").read_text().split()[1])
        pages = _pages_at_most([*self._faults.values(), _page_faults()], resident_pages)
        return len(self.pids) < CHECKPOINTS_MAX and pages <= os.sysconf("SC_PHYS_PAGES") // 2


def ask(work: Path, step: int, request: dict[str, Any]) -> dict[str, Any]:
    """Send a request to the checkpoint after this step, and return its answer."""
    with socket.socket(socket.AF_UNIX) as connection:
        try:
            _with_address(work, step, connection.connect)
            connection.sendall(msgspec.json.encode(request))
            connection.shutdown(socket.SHUT_WR)
            body = _read_all(connection)
        except OSError:
            raise CheckpointGone("The replay was interrupted: try again.") from None
    return _decoded_response(body)


def in_fork(function: Callable[[], dict[str, Any]]) -> dict[str, Any]:
    """Call a function in a fork and return its result, so that the machine stays as it is while a
    request is answered."""
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            _respond_in_fork(theirs, function)
        return _decoded_response(_read_all(ours))


def _decoded_response(body: bytes) -> dict[str, Any]:
    if not body:
        raise OperatorError(f"The replay crashed, or did not finish within {REQUEST_TIMEOUT_S} s.")
    answer: dict[str, Any] = msgspec.json.decode(body)
    if "error" in answer:
        raise OperatorError(answer["error"])
    return answer


def _with_address(work: Path, step: int, use: Callable[[str], None]) -> None:
    """Call `use` with the address of a checkpoint's socket. It goes through /proc, since a socket's
    address has at most 107 bytes, and a temporary directory's path may have more."""
    directory = os.open(work, os.O_PATH)
    try:
        use(f"/proc/self/fd/{directory}/{step}.socket")
    finally:
        os.close(directory)


def _page_faults() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt


def _pages_at_most(faults: list[int], resident_pages: int) -> int:
    """Return an upper bound on the pages that checkpoints take, given the indexer's count of page
    faults at each fork.

    A fork shares its pages with the indexer until the indexer writes to them, which takes one fault
    for each page. So a checkpoint keeps at most as many pages as there were faults until the next
    fork. The last checkpoint may have to keep all pages. Each also has its own page tables.
    """
    copied = sum(min(resident_pages, after - before) for before, after in pairwise(faults))
    return copied + resident_pages + len(faults) * resident_pages // PAGES_PER_TABLE


def _serve(listener: socket.socket, answer: RequestHandler, parent: int) -> NoReturn:
    """Be a checkpoint: answer each connection in a fork of its own, until killed."""
    try:
        die_with_parent(parent)
        make_expendable()
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # The kernel reaps the children.
        gc.freeze()  # A collection in a fork would copy all of its pages.
        while True:
            connection, _ = listener.accept()

            def respond(connection: socket.socket = connection) -> dict[str, Any]:
                listener.close()
                return answer(msgspec.json.decode(_read_all(connection)))

            with connection:
                _respond_in_fork(connection, respond)
    finally:
        os._exit(1)


def _respond_in_fork(connection: socket.socket, respond: Callable[[], dict[str, Any]]) -> None:
    parent = os.getpid()
    if os.fork():
        return
    try:
        die_with_parent(parent)
        signal.alarm(REQUEST_TIMEOUT_S)
        connection.sendall(_encoded_response(respond))
        # Signal the end now, since exiting takes long with a large state.
        connection.shutdown(socket.SHUT_WR)
    finally:
        os._exit(0)


def _encoded_response(respond: Callable[[], dict[str, Any]]) -> bytes:
    try:
        return msgspec.json.encode(respond())
    except OperatorError as error:
        return msgspec.json.encode({"error": str(error)})
    except Exception as error:  # noqa: BLE001 - the page shows it, and the terminal has the rest.
        traceback.print_exc()
        return msgspec.json.encode({"error": f"The replay failed: {error!r}"})


def _read_all(connection: socket.socket) -> bytes:
    return b"".join(iter(lambda: connection.recv(1 << 16), b""))
