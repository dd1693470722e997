"""Runs cases side by side, each in a fork of this process and in a directory of its own.

The process must have the environment of programs.py; __main__.py sees to that.
"""

import os
import pickle
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path

from services.external_services import SERVERS

from .findings import Finding, gist
from .programs import warm_up
from .readers import READERS
from .readers.web import TYPESCRIPT
from .running import run_case

CASE_S_MAX = 900
TSC = ("tsc", "--noEmit", "--strict", "--target", "es2022", "--module", "es2022")
TSC_ERROR = re.compile(r"^(\d+)/\S+ error (TS\d+): (.*)", re.MULTILINE)


class Campaign(ExitStack):
    def __init__(self, jobs, keep=None):
        """With `keep`, the files of each case stay in that directory."""
        super().__init__()
        self.jobs, self.servers, self.numbers, self.keeps = jobs, {}, count(), keep is not None
        self.root = Path(keep or self.enter_context(tempfile.TemporaryDirectory())).absolute()
        (self.root / TYPESCRIPT).mkdir(parents=True)
        warm_up()

    def run(self, cases):
        """The findings of each case."""
        for name in {READERS[name].server for case in cases for name in case.readers}:
            if name and name not in self.servers:
                (self.root / name).mkdir()
                self.servers[name] = self.enter_context(SERVERS[name](self.root / name))
        findings, running = {}, {}
        try:
            for case in cases:
                if len(running) == self.jobs:
                    self._collect(running, findings)
                findings[number := next(self.numbers)] = []
                running[self._start(case, self.root / str(number))] = number
            while running:
                self._collect(running, findings)
        finally:
            for pid in running:
                os.killpg(pid, signal.SIGKILL)
        self._compile(findings)
        return list(findings.values())

    def _start(self, case, directory):
        directory.mkdir()
        sys.stdout.flush()
        if pid := os.fork():
            return pid
        try:
            os.setpgid(0, 0)
            signal.alarm(CASE_S_MAX)
            os.chdir(directory)
            os.environ["TMPDIR"] = tempfile.tempdir = str(directory)
            sys.dont_write_bytecode = True
            Path("findings").write_bytes(pickle.dumps(run_case(case, self.servers)))
        except BaseException:  # noqa: BLE001
            traceback.print_exc()
        finally:
            os._exit(0)

    def _collect(self, running, findings):
        """Wait for a case to end, and kill whatever it has left running."""
        pid, status = os.wait()
        assert pid in running, "a server has exited"
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
        directory = self.root / str(number := running.pop(pid))
        try:
            findings[number] = pickle.loads((directory / "findings").read_bytes())
        except FileNotFoundError:
            code = os.waitstatus_to_exitcode(status)
            findings[number] = [Finding(f"the case's process has ended with code {code}", "")]
        if (directory / TYPESCRIPT).exists():
            (directory / TYPESCRIPT).rename(self.root / TYPESCRIPT / str(number))
        if not self.keeps:
            shutil.rmtree(directory, ignore_errors=True)

    def _compile(self, findings):
        """One run of the compiler, which takes seconds to start."""
        pages = [f"{number}/page.ts" for number in findings]
        if pages := [page for page in pages if (self.root / TYPESCRIPT / page).exists()]:
            options = {"cwd": self.root / TYPESCRIPT, "capture_output": True, "text": True}
            result = subprocess.run([*TSC, *pages], check=False, **options)
            errors = list(TSC_ERROR.finditer(result.stdout))
            assert errors or not result.returncode, result.stdout + result.stderr
            for error in errors:
                finding = Finding(f"TypeScript: {error[2]} {gist(error[3])}", error[0])
                if all(other.signature != finding.signature for other in findings[int(error[1])]):
                    findings[int(error[1])].append(finding)
