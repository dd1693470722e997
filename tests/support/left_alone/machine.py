"""A machine is a group of processes with one clock, which c/moved_clock.c moves.

Time passes in one step, so every timeout within it falls due at once, as when a virtual machine
resumes. The times of files do not move.
"""

import json
import mmap
import os
import signal
import subprocess
import time
from contextlib import contextmanager

from paths import APPS, SUPPORT
from processes.command import FIXED, PROGRAM
from processes.fork_server import ForkServer
from processes.replica import DEADLINE_S, wait_until

WALL, MONOTONIC = range(2)
PRELOAD_AGAIN = """
import os, sys
if "LD_PRELOAD" not in os.environ:
    os.execve(sys.executable, sys.orig_argv, {{**os.environ, "LD_PRELOAD": {library!r}}})
"""
"""A replica's processes do not inherit LD_PRELOAD."""


class Program:
    """A process whose output goes to a file. `launch` gets its three streams."""

    def __init__(self, launch, log):
        self.log, self._read_bytes = log, 0
        stdin, self._input = os.pipe()
        with open(stdin, "rb") as reading, log.open("wb") as output:
            self.process = launch((reading, output, output))

    def output(self):
        return self.log.read_text()

    def new_lines(self):
        """The whole lines that it has printed since the last call."""
        new = self.log.read_bytes()[self._read_bytes :]
        new = new[: new.rfind(b"\n") + 1]
        self._read_bytes += len(new)
        return new.decode().splitlines()

    def wait_until(self, condition, what):
        def holds():
            assert self.process.poll() is None, f"{self.log.stem} has exited: {self.output()}"
            return condition()

        return wait_until(holds, what)

    def call(self, name, number):
        """Have python_clients.py or pages.mjs run a function, and return its result."""

        def answer():
            lines = self.output().rpartition("\n")[0].splitlines()
            return next((line for line in lines if line.startswith(prefix)), None)

        prefix = f"answer {name} {number} "
        os.write(self._input, f"{name} {number}\n".encode())
        return json.loads(self.wait_until(answer, f"the answer of {name}").removeprefix(prefix))

    def stop(self):
        self.process.terminate()
        assert self.process.wait(DEADLINE_S) == 0, self.output()

    def end(self):
        self.process.kill()
        self.process.wait(DEADLINE_S)
        os.close(self._input)


class Machine:
    def __init__(self, directory):
        self.directory, self.programs = directory, {}
        hooks = directory / "hooks"
        hooks.mkdir(parents=True)
        offsets, library = hooks / "offsets", hooks / "moved_clock.so"
        offsets.write_bytes(bytes(16))
        with offsets.open("r+b") as file:
            self._offsets_s = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        flags = "-shared", "-fPIC", f'-DOFFSETS_PATH="{offsets}"', "-o", library
        subprocess.run(["cc", *flags, SUPPORT / "c/moved_clock.c", "-ldl"], check=True)
        (hooks / "sitecustomize.py").write_text(PRELOAD_AGAIN.format(library=str(library)))
        variables = {"LD_PRELOAD": str(library), "PYTHONPATH": f"{hooks}:{APPS}"}
        self._environment = os.environ | variables | FIXED
        self._forks = ForkServer("commands", {"LD_PRELOAD": str(library)})

    def leftfold(self, name, *arguments):
        return self.python(name, PROGRAM, *arguments)

    def python(self, name, source, *arguments):
        def launch(streams):
            words = [*map(str, arguments)]
            return self._forks.start(source, words, streams, self.directory, self._environment)

        return self._start(name, launch)

    def node(self, name, *arguments):
        def launch(streams):
            command = "node", "--no-warnings", *arguments
            files = dict(zip(("stdin", "stdout", "stderr"), streams, strict=True))
            return subprocess.Popen(command, env=self._environment, **files)

        return self._start(name, launch)

    def _start(self, name, launch):
        if name in self.programs:
            self.programs.pop(name).end()
        self.programs[name] = Program(launch, self.directory / f"{name}.log")
        return self.programs[name]

    def time_s(self):
        return time.time() + self._offsets_s[WALL]

    def advance(self, seconds, *, is_suspended=False):
        """The monotonic clock stands still while a machine is suspended."""
        if not is_suspended:
            self._offsets_s[MONOTONIC] += seconds
        self._offsets_s[WALL] += seconds

    @contextmanager
    def paused(self):
        """Stops each program, but not the processes that it has started."""
        for program in self.programs.values():
            program.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for program in self.programs.values():
                program.process.send_signal(signal.SIGCONT)

    def end(self):
        for program in self.programs.values():
            program.end()
        self._forks.end()
