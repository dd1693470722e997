"""The program of a fork server (fork_server.py): `fork_server_main.py PURPOSE SOCKET`.

For each request it forks a parent, which forks the program and reports its process id and then its
exit code. It imports nothing from the tests, so a program sees only leftfold's modules.
"""

import atexit
import gc
import json
import os
import resource
import signal
import socket
import sys
import threading
import traceback
from contextlib import suppress
from importlib import import_module

from leftfold.runtime.start_time import cache_methods

REQUEST_BYTES_MAX = 1 << 20
THRESHOLDS = gc.get_threshold()
COMMANDS = ("console", "diff", "log", "replay", "state", "status", "trace", "upgrade", "web")
"""The commands that tests run most often. The others import the rest of what they need."""


def prepare_commands() -> None:
    from leftfold.tools import cli

    for command in COMMANDS:
        cli.import_command([command])
    import_module("leftfold.runtime.web.process")  # `web` imports it late, since it is an extra.


def prepare_replicas() -> None:
    """Let the supervisor fork its template too, unless the replica has another hash seed."""
    import attrs

    from leftfold.runtime.supervisor import supervisor, template

    for name in (*template.MODULES, template.FOR_PEERS):
        import_module(f"leftfold.runtime.{name}")
    hash_seed = os.environ["PYTHONHASHSEED"]
    new_identity, fork_processes = supervisor.new_identity, supervisor.fork_processes

    def identity_with_own_seed(*arguments, **options):
        return attrs.evolve(new_identity(*arguments, **options), hash_seed=int(hash_seed))

    def fork_from_here(processes, environment):
        if environment["PYTHONHASHSEED"] != hash_seed:
            return fork_processes(processes, environment)
        return fork_template(processes)

    supervisor.new_identity, supervisor.fork_processes = identity_with_own_seed, fork_from_here


def fork_template(processes):
    """Like `fork_processes`, but the template is a fork of the supervisor."""
    from leftfold.runtime.supervisor.forked_process import ForkedProcess
    from leftfold.shm import adopt_orphans

    output, printing = os.pipe()
    adopt_orphans(True)
    if not (template := os.fork()):
        try:
            os.dup2(printing, 1)
            become_template(processes)
        except BaseException:  # noqa: BLE001 - it must not return into the supervisor
            traceback.print_exc()
        os._exit(1)
    os.close(printing)
    with open(output, "rb") as printed:
        pids = [int(pid) for pid in printed.read().split()]
    os.waitpid(template, 0)
    adopt_orphans(False)
    return {name: ForkedProcess(pid) for name, pid in zip(processes, pids, strict=True)}


def become_template(processes) -> None:
    """Drop what a new interpreter would not inherit from the supervisor, and fork the four."""
    from leftfold.runtime.supervisor import template

    os.setsid()
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    gc.set_threshold(*THRESHOLDS)
    passed = {descriptor for spec in processes.values() for descriptor in spec["descriptors"]}
    for descriptor in set(map(int, os.listdir("/proc/self/fd"))) - passed - {0, 1, 2}:
        with suppress(OSError):  # The listing's own descriptor is closed already.
            os.close(descriptor)
    gc.disable()
    template.fork_all(processes)


def serve(requests: socket.socket) -> bytes:
    """Fork a program for each request. Returns only in a program, with its request."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # The kernel then reaps the parents.
    while True:
        request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 4)
        if not request:
            os._exit(0)
        if not fork():
            requests.close()
            fork_program(*descriptors)
            return request
        for descriptor in descriptors:
            os.close(descriptor)


def fork() -> int:
    """Fork a process that ends with this one."""
    from leftfold.shm import die_with_parent

    parent = os.getpid()
    if not (pid := os.fork()):
        die_with_parent(parent)
    return pid


def fork_program(reporting: int, *streams: int) -> None:
    """Returns only in the program."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if pid := fork():
        for descriptor in streams:  # A test may unmount their disk as soon as the program ends.
            os.close(descriptor)
        os.write(reporting, pid.to_bytes(4, "little"))
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        os.write(reporting, code.to_bytes(4, "little", signed=True))
        os._exit(0)
    os.close(reporting)
    for standard, descriptor in enumerate(streams):
        os.dup2(descriptor, standard)
        os.close(descriptor)


def run(
    source: str,
    arguments: list[str],
    cwd: str,
    environment: dict[str, str] | None,
    files_max: list[int],
) -> None:
    os.chdir(cwd)
    resource.setrlimit(resource.RLIMIT_NOFILE, tuple(files_max))
    sys.argv = ["-c", *arguments]
    if environment is not None:
        os.environ.clear()
        os.environ.update(environment)
        sys.path[:0] = filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))
        sys.dont_write_bytecode = bool(environment.get("PYTHONDONTWRITEBYTECODE"))
    gc.enable()
    try:
        exec(source, {"__name__": "__main__"})  # noqa: S102
    except SystemExit as ending:
        if isinstance(ending.code, int) and threading.active_count() == 1:
            end_quickly(ending.code)
        raise


def end_quickly(code: int) -> None:
    """Exit without freeing the modules, which takes as long as most commands."""
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


if __name__ == "__main__":
    gc.disable()
    cache_methods()
    {"commands": prepare_commands, "replicas": prepare_replicas}[sys.argv[1]]()
    gc.freeze()
    run(*json.loads(serve(socket.socket(fileno=int(sys.argv[2])))))
