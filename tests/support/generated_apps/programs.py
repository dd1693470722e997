"""Runs leftfold's commands, and the processes that they start, without starting Python each time.

Most of a short command is the import of leftfold. So `warm_up` imports it once, and from then on
`subprocess.Popen` runs a Python program in a fork, if the program would get this process's hash
seed anyway. A replica has a hash seed of its own, so its processes and its tools start as usual.
"""

import gc
import importlib
import os
import pkgutil
import runpy
import signal
import subprocess
import sys
import time
import traceback
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

from attrs import frozen

from .findings import Wrong, expect_no_traceback, gist

ENVIRONMENT = {"PYTHONHASHSEED": "1", "TZ": "UTC", "LC_ALL": "C.UTF-8"}
"""That of a replica whose log `Scenario` has written."""
DEADLINE_S = 45
WARM_PACKAGES = ("commands", "console", "history", "simulation", "sql")
WARM_MODULES = (
    *("leftfold.tools.cli", "leftfold.testing", "pyarrow.parquet", "pyarrow.dataset"),
    *("pydantic.main", "pydantic.networks"),
)


def warm_up():
    assert all(os.environ[name] == value for name, value in ENVIRONMENT.items())
    for name in WARM_PACKAGES:
        package = importlib.import_module(f"leftfold.tools.{name}")
        for module in pkgutil.iter_modules(package.__path__, f"{package.__name__}."):
            importlib.import_module(module.name)
    for name in WARM_MODULES:
        importlib.import_module(name)
    subprocess.Popen = ForkingPopen
    gc.freeze()


class ForkingPopen(subprocess.Popen):
    def __init__(self, command, **options):
        environment = options.get("env") or dict(os.environ)
        is_python = [*command[:2]] == [sys.executable, "-P"] and command[2] in ("-c", "-m")
        if is_python and ENVIRONMENT.items() <= environment.items():
            kept = options.get("pass_fds", ())
            options["preexec_fn"] = partial(_run_program, command[2:], environment, kept)
        super().__init__(command, **options)


def _run_program(command, environment, kept):
    """Takes the place of `exec`: Popen has forked, and set up the directory and the streams."""
    code = 1
    try:
        gc.freeze()  # The parent's files must not be closed later, when their numbers are reused.
        gc.enable()
        for descriptor in map(int, os.listdir("/proc/self/fd")):
            if descriptor > 2 and descriptor not in kept:
                with suppress(OSError):
                    os.close(descriptor)
        os.environ.clear()
        os.environ.update(environment)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.signal(signal.SIGPIPE, signal.SIG_IGN)
        sys.stdin = open(0, closefd=False)  # noqa: SIM115
        sys.stdout = open(1, "w", closefd=False)  # noqa: SIM115
        sys.stderr = open(2, "w", buffering=1, closefd=False)  # noqa: SIM115
        option, program, *arguments = command
        sys.argv = [program, *arguments]
        if option == "-m":
            runpy.run_module(program, run_name="__main__")
        else:
            exec(program, {"__name__": "__main__"})  # noqa: S102
        code = 0
    except SystemExit as exit:
        code = exit.code or 0
    except BaseException:  # noqa: BLE001
        traceback.print_exc()
    finally:
        with suppress(OSError, ValueError):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(code if isinstance(code, int) else 1)


def wait_until(what, condition, detail=lambda: ""):
    """Return the condition's first true result."""
    deadline_s, pause_s = time.monotonic() + DEADLINE_S, 0.002
    while not (result := condition()):
        if time.monotonic() > deadline_s:
            raise Wrong(f"waited in vain until {what}", detail())
        time.sleep(pause_s := min(1.5 * pause_s, 0.2))
    return result


@frozen
class Output:
    code: int
    stdout: str
    stderr: str


class Program:
    """A leftfold command, which writes to files in the current directory."""

    numbers = count()

    def __init__(self, *arguments, cwd=None):
        self.name = " ".join(map(str, arguments))
        number = next(self.numbers)
        self.files = [Path(f"{number}-{arguments[0]}.{name}") for name in ("out", "err")]
        command = [sys.executable, "-P", "-m", "leftfold.tools", *map(str, arguments)]
        with self.files[0].open("wb") as stdout, self.files[1].open("wb") as stderr:
            self.process = ForkingPopen(
                command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, cwd=cwd
            )

    def output(self):
        return Output(self.process.poll(), *(file.read_bytes().decode() for file in self.files))

    def text(self):
        output = self.output()
        return output.stdout + output.stderr

    def finish(self, codes=(0,)):
        """Wait for the end. Raises Wrong for a traceback, or for another exit code."""
        try:
            self.process.wait(DEADLINE_S)
        except subprocess.TimeoutExpired:
            self.kill()
            raise Wrong("it does not exit", f"{self.name}: {self.text()}") from None
        output = self.output()
        expect_no_traceback(self.text())
        if output.code not in codes:
            what = f"exit code {output.code}: {gist(output.stderr)}"
            raise Wrong(what, f"{self.name}: {self.text()}")
        return output

    def wait_for(self, pattern):
        """The first match of a regular expression in the output of a program that keeps running."""

        def search():
            if self.process.poll() is not None:
                self.finish(codes=())
            return pattern.search(self.text())

        return wait_until("it is ready", search, self.text)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        self.finish(codes=(0, -signal.SIGTERM, 128 + signal.SIGTERM))


def leftfold(*arguments, codes=(0,), cwd=None):
    """Run a command to its end."""
    return Program(*arguments, cwd=cwd).finish(codes)
