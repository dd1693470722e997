"""The template of a replica's four processes: it imports what they need, forks them, and exits.

Forking the four from one process means that they share the time and the memory for their imports.
The *supervisor* is the process that starts and watches them. It sends the template their arguments,
as JSON, and the descriptors that they inherit, over a socket.

The first template is usually forked from `leftfold run`, before that becomes the supervisor, as
soon as it has imported the modules that both need. The template and the supervisor then import
their remaining modules in parallel. Other templates are separate programs (forked_process.py). An
app cannot tell the two kinds apart.

Each of the four continues in child_main.py. Nothing is imported here until garbage collection is
off: collections would take a fifth of the import time, and find nothing.
"""

import gc
import importlib
import io
import json
import os
import socket
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn

from ..start_time import cache_methods

COMMON_MODULES = ("supervisor.child_main", "supervisor.forked_process")
"""The modules of `runtime` that both the supervisor and the four processes import."""
MODULES = (
    *("gateway.process", "gateway.listeners"),
    *("consensus.startup", "consensus.fast_path.switch"),
    *("journal.startup", "logic.startup", "logic.handler_logs", "logic.muting"),
    "trackers.outlets",
)
"""What else the four processes import."""
FOR_PEERS = "gateway.peers.links"
"""The module that only a replica with peers imports."""
DESCRIPTORS_MAX = 253
"""The most descriptors that Linux passes in one message."""
SINGLE_DESCRIPTORS = ("printing", "reports", "eventfd", "position", "snapshot_socket")
"""The arguments of a process that are one descriptor each."""


def _import_common_modules() -> None:
    gc.disable()
    cache_methods()
    for name in COMMON_MODULES:
        importlib.import_module(f"leftfold.runtime.{name}")


def import_modules() -> None:
    """Import what every replica needs."""
    _import_common_modules()
    for name in MODULES:
        importlib.import_module(f"leftfold.runtime.{name}")
    # Otherwise a handler would import it.
    importlib.import_module("leftfold.actors.determinism.portable_math")
    importlib.import_module("encodings.idna")  # Otherwise `getaddrinfo` would, in each process.


def fork_early() -> None:
    """Fork the template of the first generation. This interpreter must have been started with the
    environment of the four, and must not have changed since."""
    # If an import fails, do without the early template. A separate one will run into the same
    # error, and report it.
    with suppress(Exception):
        _import_common_modules()
        from .forked_process import ForkedProcess, Template

        link, theirs = socket.socketpair()
        with theirs:
            if not (pid := os.fork()):
                link.close()
                _exit_with(partial(_detach, theirs))
        Template.early = Template(ForkedProcess(pid), link, dict(os.environ))


def _detach(link: socket.socket) -> int:
    """Continue with the session, descriptors and streams that a separate template would have."""
    os.setsid()
    for stream_number, name in enumerate(("stdin", "stdout", "stderr")):
        os.dup2(link.fileno(), stream_number)
        # Make a new stream, since the former one remembers facts about its file, such as whether it
        # can seek.
        is_input = stream_number == 0
        file = io.FileIO(stream_number, "r" if is_input else "w", closefd=False)
        file.name = f"<{name}>"
        stream = io.TextIOWrapper(
            io.BufferedReader(file) if is_input else file,
            "utf-8",
            getattr(sys, name).errors,
            newline="\n",
            write_through=True,
        )
        # Python gives its own standard streams this attribute.
        vars(stream)["mode"] = file.mode[0]
        setattr(sys, name, stream)
        setattr(sys, f"__{name}__", stream)
    link.close()
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # The listing's own descriptor is closed already.
            if descriptor > 2 and os.get_inheritable(descriptor):
                os.close(descriptor)
    sys.argv = [__file__]
    return serve()


def serve() -> int:
    """Wait for the processes' arguments, and fork them. If none arrive, the supervisor has
    ended."""
    import_modules()
    with socket.socket(fileno=os.dup(0)) as link, link.makefile("rb") as lines:
        received = socket.recv_fds(link, 1, DESCRIPTORS_MAX)[1]
        line = lines.readline()
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    if line:
        processes: dict[str, dict[str, Any]] = json.loads(line)
        # The descriptors have other numbers here than in the supervisor, which has sent them in
        # ascending order. Translate each number in the arguments. -1 means no descriptor.
        sent = sorted({number for spec in processes.values() for number in spec["descriptors"]})
        local_number = {-1: -1} | dict(zip(sent, received, strict=True))
        for spec in processes.values():
            spec |= {name: local_number[spec[name]] for name in SINGLE_DESCRIPTORS}
            spec["descriptors"] = [local_number[number] for number in spec["descriptors"]]
            spec["memory"] = {name: local_number[number] for name, number in spec["memory"].items()}
        fork_all(processes)
    return 0


def fork_all(processes: dict[str, dict[str, Any]]) -> NoReturn:
    """Fork the processes, and print their ids (forked_process.py)."""
    from .child_main import main

    if any(spec["config"]["peer_address"] for spec in processes.values()):
        importlib.import_module(f"leftfold.runtime.{FOR_PEERS}")
    gc.freeze()  # Freezing keeps collections from copying the pages that the processes share.
    descriptors = {descriptor for spec in processes.values() for descriptor in spec["descriptors"]}
    template = os.getpid()
    pids: list[int] = []
    for role, spec in processes.items():
        pid = os.fork()
        if not pid:
            gc.enable()
            _begin(spec, descriptors, template)
            _exit_with(partial(main, role, spec))
        pids.append(pid)
    os.write(1, b"\n" + " ".join(map(str, pids)).encode())
    os._exit(0)


def _begin(spec: dict[str, Any], descriptors: set[int], template: int) -> None:
    """Close the other processes' descriptors, and wait until the supervisor is the parent."""
    from ...shm import die_with_parent

    os.setsid()
    for standard in (1, 2):
        os.dup2(spec["printing"], standard)
    for descriptor in descriptors - set(spec["descriptors"]):
        os.close(descriptor)
    os.close(spec["printing"])
    # The kernel kills this process when its parent dies. Ask for that only after the template has
    # exited, or its exit would do so.
    while os.getppid() == template:
        time.sleep(0.0005)
    die_with_parent(spec["supervisor"])


def _exit_with(main: Callable[[], int]) -> NoReturn:
    """Run main(), and exit without the interpreter's cleanup.

    The cleanup unmaps the rings in no particular order, while C still has pointers into them. The
    process could crash, and that would hide its report or traceback. main() has already closed
    whatever must be closed.
    """
    status = 1
    try:
        status = main()
    except BaseException:  # noqa: BLE001 - any exception is printed
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


if __name__ == "__main__":
    _exit_with(serve)
