"""Finds nondeterminism in an app, by replaying a test scenario's log in other processes.

Two processes with different hash seeds replay the log (replay_worker.py). They and the original run
must agree on every output and on the final state. The original run may have restarted from a
snapshot, but the replays never do, so state that a snapshot loses also shows as a difference.
"""

import os
import pickle
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Self
from zlib import crc32

from ...actors import ActorsError, App
from ...actors.simulation.scenario import Scenario
from . import replay_worker
from .replay_worker import MARKER, AppName, Log

HASH_SEEDS = (1, 2)
"""Under these two seeds, a set of the simulation's default keys iterates in opposite orders."""


class Nondeterminism(ActorsError, AssertionError):
    """The same log gave different outputs or a different state. Replicas would disagree."""


def name_of(app: App) -> AppName:
    """Where another process finds an App. Raises ValueError unless it is a module attribute."""
    namespace = app.namespace
    attribute = next((name for name, value in namespace.items() if value is app), None)
    if attribute is None or "__file__" not in namespace:
        raise ValueError(
            f"another process cannot import App {app.name!r}: assign it to a name at the top level "
            "of the module that creates it, or pass determinism=False"
        )
    module, file = namespace["__name__"], namespace["__file__"]
    return AppName(Path(file).stem if module == "__main__" else module, attribute, file)


class Replayers:
    """The two processes, for the length of a `with` block."""

    def __enter__(self) -> Self:
        self._workers = [_start(seed) for seed in HASH_SEEDS]
        self._own: list[list[int]] = []
        """For each submitted scenario, the original run's checksums: one for the outputs of each
        entry, and last one for the final state. The workers answer in the same form.
        """
        return self

    def __exit__(self, *exc_info: object) -> None:
        for worker in self._workers:
            worker.kill()
            # Leaving a Popen's block closes its pipes, and waits for the process.
            with suppress(OSError), worker:
                pass

    def first_difference(self, scenarios: Sequence[Scenario]) -> tuple[int, Nondeterminism] | None:
        """Return the index of the first scenario whose replays differ, with the error, or None if
        all agree.
        """
        self.submit(scenarios)
        return self.collect()

    def submit(self, scenarios: Sequence[Scenario]) -> None:
        """Start replaying. Call `collect` before making another request."""
        self._own = [_digests_of(scenario) for scenario in scenarios]
        logs = [log_of(scenario) for scenario in scenarios]
        # One worker replays an extra log, so that a counter in a global variable gets out of step.
        _send(self._workers[0], (logs, None))
        _send(self._workers[1], (logs[:1] + logs, None))

    def collect(self) -> tuple[int, Nondeterminism] | None:
        """Wait for the submitted replays, if there are any. Returns as `first_difference` does."""
        own, self._own = self._own, []
        if not own:
            return None
        first = _receive(self._workers[0])
        second = _receive(self._workers[1])[1:]  # Leave out the extra log that `submit` has added.
        # This process's hash seed is random, so the other two are compared first.
        for runs, circumstance in ((second, "with another hash seed"), (own, "in another process")):
            for number, (expected, actual) in enumerate(zip(first, runs, strict=True)):
                if expected != actual:
                    index = next(
                        index for index in range(len(expected)) if expected[index] != actual[index]
                    )
                    if index == len(expected) - 1:
                        what = "the final state differs"
                    else:
                        what = f"entry {index + 1} has other outputs"
                    return number, Nondeterminism(
                        f"{what} when the log is replayed {circumstance}. Look for iteration over "
                        "a set, hash(), id(), or state in a global variable"
                    )
        return None

    def save(self, scenario: Scenario, directory: Path) -> None:
        """Write a scenario's log as a data directory. A worker does that, because it involves
        importing the App again.
        """
        _send(self._workers[0], ([log_of(scenario)], directory))
        _receive(self._workers[0])


def check_determinism(scenario: Scenario) -> None:
    """Replay a scenario under other hash seeds; raise Nondeterminism if the runs disagree.

    ```python
    scenario = Scenario(app)
    scenario.ask("alice", Account.deposit(100))
    check_determinism(scenario)
    ```
    """
    with Replayers() as replayers:
        if difference := replayers.first_difference([scenario]):
            raise difference[1]


def log_of(scenario: Scenario) -> Log:
    """A scenario's log, in the form in which another process can replay or save it."""
    entries = [(entry.time_ns, int(entry.kind), entry.body) for entry in scenario.log]
    machine = scenario.machine
    apps = tuple(map(name_of, scenario.offered))
    # In a scenario, a build's name is the index of its App.
    active = int(machine.build.names or 0) if machine.build else 0
    return Log(apps, machine.limits, machine.seed, entries, active)


def _digests_of(scenario: Scenario) -> list[int]:
    outputs = (crc32(entry.egress) for entry in scenario.log)
    return [*outputs, crc32(scenario.machine.state_digest())]


def _start(hash_seed: int) -> subprocess.Popen[bytes]:
    program = (
        # The parent ends this process.
        "import signal; signal.signal(signal.SIGINT, signal.SIG_IGN)\n"
        f"from {replay_worker.__name__} import main; main()"
    )
    worker = subprocess.Popen(
        [sys.executable, "-P", "-c", program],
        env=os.environ | {"PYTHONHASHSEED": str(hash_seed), MARKER: "1"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    _send(worker, sys.path)
    return worker


def _send(worker: subprocess.Popen[bytes], request: object) -> None:
    assert worker.stdin is not None
    with suppress(OSError):  # A broken pipe, or EINVAL on Windows. `_receive` reports it.
        pickle.dump(request, worker.stdin)
        worker.stdin.flush()


def _receive(worker: subprocess.Popen[bytes]) -> Any:
    assert worker.stdout is not None
    try:
        answer = pickle.load(worker.stdout)
    except EOFError:
        answer = f"it exited with code {worker.wait()}"
    if isinstance(answer, str):
        raise ActorsError(f"the replay in another process failed: {answer}")
    return answer
