"""Lets the supervisor of `leftfold run` share its imports with the four processes.

A replica is a supervisor and four processes (gateway, consensus, journal and logic). The four are
forked from a *template* process. To run deterministically, the template needs the replica's hash
seed and a clean environment, and Python takes both only when it starts. So before it imports much,
`leftfold run` executes itself again with that seed and environment. This second interpreter imports
what the four need, forks the template, restores the original environment, and continues as the
supervisor.

The options have not been parsed when the program executes itself, so the seed is a guess. A wrong
guess only costs time: the supervisor then starts another template, as it does after a crash.
"""

import marshal
import os
import sys
import time
from contextlib import suppress
lazy import tomllib

from ...runtime.replica.environment import clean_environment, is_instrumented
lazy from ...runtime.supervisor.template import fork_early

NAME = "_LEFTFOLD_NAME"
"""Marks the second interpreter, and holds the name that `ps` showed for the first."""
SAVED = "_LEFTFOLD_SAVED"
"""Holds the descriptor of a pipe with the first interpreter's variables. Some are secrets, and the
four would keep whatever was in the environment or in memory when their template was forked."""
AT_START = ("PYTHON", "LD_", "OPENSSL_")
"""Prefixes of variables that act when a process starts, and so cannot be restored later."""
RESTORABLE = (
    *("PYTHONPATH", "PYTHONUNBUFFERED", "PYTHONDONTWRITEBYTECODE", "PYTHONHASHSEED"),
    *("LD_LIBRARY_PATH", "PYTHON_VERSION", "PYTHON_SHA256"),
)
"""The exceptions to AT_START. Python's container images set the last two."""


def share_interpreter() -> None:
    """Start the second interpreter, or fork the template in it. Call this before other imports."""
    if NAME in os.environ:
        _fork_template()
    elif _can_start_again():
        # Whatever is wrong here, the command reports it.
        with suppress(OSError, ValueError, LookupError, TypeError):
            if (seed := _guess_seed()) is not None:
                _start_again(seed)


def _can_start_again() -> bool:
    """Return whether the program can safely execute itself again: it is leftfold's own program, and
    no interpreter option, instrumentation, encoding or variable would be lost.
    """
    # Take the words between the interpreter and the command's arguments: the interpreter's options,
    # and the script or the module.
    program = sys.orig_argv[1 : 1 - len(sys.argv)]
    is_script = program == sys.argv[:1] and os.path.basename(sys.argv[0]) == "leftfold"
    is_module = program in (["-m", "leftfold.tools"], ["-P", "-m", "leftfold.tools"])
    streams = (sys.stdin, sys.stdout, sys.stderr)
    return (
        (is_script or is_module)
        and not is_instrumented()
        and {"-h", "--help"}.isdisjoint(sys.argv)
        and all(getattr(stream, "encoding", None) == "utf-8" for stream in streams)
        and all(name in RESTORABLE for name in os.environ if name.startswith(AT_START))
    )


def _guess_seed() -> int | None:
    """Return the hash seed of the existing replica, or a random seed for a new one. Return None for
    a new member of a cluster, whose seed the cluster decides.
    """
    file = _option("config") or "leftfold.toml"
    table: dict[str, str] = {}
    if os.path.isfile(file):  # A pipe can be read only once.
        with open(file, encoding="utf-8-sig") as text:
            table = {**tomllib.loads(text.read()).get("run", {})}
    configured = os.path.join(os.path.dirname(file), os.path.expanduser(table.get("dir", "")))
    directory = _option("dir", "-d") or (configured if "dir" in table else "leftfold-data")
    with suppress(FileNotFoundError), open(f"{directory}/identity.json", "rb") as identity:
        # Importing `json` would take longer than all the rest.
        after_key = identity.read().split(b'"hash_seed":')[1]
        digits = after_key.split(b",")[0]
        return int(digits) & 0xFFFF_FFFF  # PYTHONHASHSEED has 32 bits.
    if any(_option(name) or name in table for name in ("cluster", "join")):
        return None
    return int.from_bytes(os.urandom(4), "little")


def _option(name: str, *aliases: str) -> str | None:
    """The value of a flag, or else of its variable."""
    for argument, following in zip(sys.argv, [*sys.argv[1:], ""], strict=True):
        flag, equals, value = argument.partition("=")
        if flag in (f"--{name}", *aliases):
            return value if equals else following
    return os.environ.get(f"LEFTFOLD_{name.upper()}")


def _start_again(hash_seed: int) -> None:
    """Replace this process with the second interpreter. This returns only if the environment
    variables do not fit into a pipe.
    """
    with open("/proc/self/comm", encoding="utf-8") as name:
        added = {NAME: name.read().strip(), "PYTHONSAFEPATH": "1"}
    arguments = [sys.executable, *sys.orig_argv[1:]]
    saved = marshal.dumps(dict(os.environ))
    reading, writing = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        if os.write(writing, saved) == len(saved):
            os.set_inheritable(reading, True)
            added[SAVED] = str(reading)
            os.execve(sys.executable, arguments, clean_environment(hash_seed) | added)
    finally:
        os.close(reading)
        os.close(writing)


def _fork_template() -> None:
    """Fork the template while the environment is clean, and then restore the original one."""
    with suppress(OSError), open("/proc/self/comm", "w", encoding="utf-8") as name:
        name.write(os.environ[NAME])
    del os.environ[NAME], os.environ["PYTHONSAFEPATH"]
    reading = int(os.environ.pop(SAVED))
    fork_early()
    with open(reading, "rb") as saved:
        own: dict[str, str] = marshal.loads(saved.read())
    os.environ.clear()
    os.environ.update(own)
    time.tzset()
    sys.dont_write_bytecode = bool(own.get("PYTHONDONTWRITEBYTECODE"))
