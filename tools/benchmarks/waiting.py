"""The longest pauses of a replica in which a million effects wait, in 100,000 groups.

    python -m leftfold.tools.benchmarks.waiting [--groups N] [--effects N] [--dir DIR] [--json]

An *effect* is a task for a worker. Here each is a mail, and each tenant's mails form a *group*,
which can be paused as a whole. No real worker runs. The benchmark sends a worker's requests itself:
it *leases* an effect, and then reports that the effect has finished or failed.

One client sends one small batch at a time. For each step, the benchmark reports that client's
longest wait, with and without the stalls of the computer (measure/machine_stalls.py), and the most
CPU time that the logic process has used during one wait. The step `release` changes the field by
which mails are grouped. It restarts the only replica, so it is measured from when the replica
serves again.
"""

import gc
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated, Any

from attrs import define, field, frozen
from rich.table import Table

from ...actors.limits import SECOND_NS
from ...actors.machine_state.pending_effects import Outcome
from ...actors.system_messages import system_requests as requests
from ...actors.system_messages.effect_requests import CountEffects, EffectCount
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.client import BlockingClient
from ...runtime.errors import OperatorError
from ...runtime.supervisor.status_record import read_status
from ..replicas.admin_client import AdminClient
from ..replicas.child_process import Child
from ..replicas.snapshot_request import take_snapshot
from ..terminal.console import stdout_console
from .load import tenants_app
from .load.bank_client import succeeded
from .measure.machine_stalls import Stall, stalled_ns, ticked_cpu_ns, watching_for_stalls
from .measure.report import Directory, Flag, machine, program

APP: Any = tenants_app  # Type checkers take its `leftfold` for another package.
HOST = "127.0.0.1"
BATCH = 200
"""How many effects one batch starts, leases or finishes."""
PAUSE_NS_PER_GROUP = 700_000
"""Multiplied by the number of groups, this is the time until all pauses end together. It must be
long enough to pause every group and then take a snapshot."""
PROBE_S = 0.002
PATIENCE_S = 900
TITLES = {
    "start": "the effects are started",
    "pause": "each group is paused",
    "snapshot": "a snapshot",
    "resume": "all pauses end together",
    "work": "a worker finishes some, and an operator lists them",
    "release": "a release puts all effects into one group",
    "rollback": "its rollback",
}


@frozen
class _Wait:
    """The time from one request to its reply, and the CPU time of the logic process meanwhile."""

    began_ns: int
    ended_ns: int
    cpu_ns: int

    @property
    def took_ns(self) -> int:
        return self.ended_ns - self.began_ns

    def without_stalls_ns(self, stalls: list[Stall]) -> int:
        """Return the wait without the stalls during it. A stall may have hit a core that the
        replica did not need, so the result is never below the logic process's CPU time."""
        rest_ns = self.took_ns - stalled_ns(stalls, self.began_ns, self.ended_ns)
        return max(rest_ns, min(self.cpu_ns, self.took_ns))


@define(eq=False)
class _Run:
    """One replica, and the client that measures it. Each key of TITLES names a method here."""

    root: Path
    replica: Child
    stack: ExitStack
    groups: int
    effects_per_group: int
    waits: list[_Wait] = field(factory=list[_Wait], init=False)
    """The waits that were measured in the current step."""
    _client: BlockingClient = field(init=False)
    _logic_pid: int = field(init=False)
    _first_keys: list[str] = field(factory=list[str], init=False)
    """The key of the first effect in each group."""

    def start_replica(self, group: str) -> None:
        """Run a copy of the app, whose mails are grouped by this field."""
        source = Path(APP.__file__).read_text().replace('group="tenant"', f'group="{group}"')
        (self.root / "tenants_app.py").write_text(source)
        self.replica.start()
        self._logic_pid = read_status(self.replica.directory)["pids"]["logic"]
        client = BlockingClient(HOST, self.replica.port, deadline_s=PATIENCE_S)
        self._client = self.stack.enter_context(client)

    def _timed(self, send: Callable[..., Any], *arguments: object) -> Any:
        """Call `send`, add the wait to `waits`, and return the reply."""
        began_ns, cpu_ns = time.monotonic_ns(), ticked_cpu_ns(self._logic_pid)
        reply = send(*arguments)
        ended_ns = time.monotonic_ns()
        self.waits.append(_Wait(began_ns, ended_ns, ticked_cpu_ns(self._logic_pid) - cpu_ns))
        return reply

    def _ask_each(self, commands: Sequence[object]) -> None:
        succeeded(self._timed(self._client.ask_many, [(NO_KEY, each) for each in commands]))

    def _count_mails(self) -> EffectCount:
        counts = self._timed(self._client.query, NO_KEY, CountEffects()).classes
        return next(count for count in counts if count.name == "Mail")

    def _probe_until(self, is_over: Callable[[EffectCount], bool]) -> None:
        """Keep sending a timed query that counts the mails, until `is_over` accepts its answer."""
        end_s = time.monotonic() + PATIENCE_S
        while not is_over(self._count_mails()):
            if time.monotonic() > end_s:
                raise OperatorError(f"A step has not ended within {PATIENCE_S} s.")
            time.sleep(PROBE_S)

    def start(self) -> None:
        """Start all the effects, with one group for each tenant."""
        mail = APP.Tenant.mail(self.effects_per_group)
        for tenants in _batches(range(self.groups), max(1, BATCH // self.effects_per_group)):
            replies = self._timed(self._client.ask_many, [(str(each), mail) for each in tenants])
            succeeded(replies)
            self._first_keys += (keys[0] for keys in replies)

    def pause(self) -> None:
        """Pause each group, by failing its first mail as if the provider had answered 429."""
        end_ns = time.monotonic_ns() + PAUSE_NS_PER_GROUP * self.groups
        for keys in _batches(self._first_keys, BATCH):
            pause_ns = max(SECOND_NS, end_ns - time.monotonic_ns())
            self._ask_each([requests.LeaseEffect(key) for key in keys])
            # The first attempt fails, but not for good. Both the mail and its group then wait.
            self._ask_each(
                [
                    requests.FailEffect(key, 1, "429", pause_ns, False, "group", pause_ns)
                    for key in keys
                ]
            )

    def snapshot(self) -> None:
        """Probe while a snapshot is taken. The replica may also begin one by itself in any step."""
        with AdminClient((HOST, self.replica.port)) as admin, ThreadPoolExecutor() as threads:
            taken = threads.submit(take_snapshot, admin, None)
            self._probe_until(lambda _: taken.done())
            taken.result()

    def resume(self) -> None:
        """Probe until the pauses have ended. The backoffs of the failed mails end with them."""
        self._probe_until(lambda mails: not mails.pauses and mails.groups == self.groups)

    def work(self) -> None:
        """Lease and finish one mail of every tenth group."""
        ready = requests.ReadyEffects([self._count_mails().message_id], 1, [], with_suspects=True)
        # Each poll offers one mail from each of up to OFFERED_MAX groups.
        for _ in range(0, self.groups // 10, requests.OFFERED_MAX):
            offer = self._timed(self._client.query, NO_KEY, ready)
            keys = [group.keys[0] for group in offer.groups]
            self._ask_each([requests.LeaseEffect(key) for key in keys])
            self._ask_each([requests.FinishEffect(key, Outcome(0, 0, b"")) for key in keys])
            self._timed(self._client.query, NO_KEY, requests.ListEffects())

    def release(self) -> None:
        """Release a build that groups the mails by region, which puts them all into one group."""
        self._client.close()
        self.replica.stop()
        self.start_replica("region")
        self._probe_until(lambda mails: mails.groups == 1)

    def rollback(self) -> None:
        """Roll the release back, which restores a group for each tenant."""
        command = [sys.executable, "-P", "-m", "leftfold.tools", "upgrade", "--back"]
        command += ["--dir", str(self.replica.directory)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            self._probe_until(lambda _: process.poll() is not None)
        if process.returncode:
            raise OperatorError("`leftfold upgrade --back` has failed.")
        self._probe_until(lambda mails: mails.groups == self.groups)


def _batches(items: Sequence[Any], size: int) -> Iterator[Sequence[Any]]:
    return (items[start : start + size] for start in range(0, len(items), size))


def _longest(waits: list[_Wait], stalls: list[Stall]) -> dict[str, float]:
    return {
        "wait_ms": max(wait.took_ns for wait in waits) / 1e6,
        "without_stalls_ms": max(wait.without_stalls_ns(stalls) for wait in waits) / 1e6,
        "cpu_ms": max(wait.cpu_ns for wait in waits) / 1e6,
    }


def run(
    groups: int = 100_000,
    effects: Annotated[int, Flag("in all groups together")] = 1_000_000,
    directory: Directory = None,
) -> dict[str, Any]:
    """Return the longest wait and the most CPU time in each step."""
    if not 2 <= groups <= effects // 2:
        raise OperatorError("It takes at least two groups, and two effects for each.")
    waits: dict[str, list[_Wait]] = {}
    with ExitStack() as stack:
        scratch = tempfile.TemporaryDirectory(prefix="leftfold-bench-", dir=directory)
        root = Path(stack.enter_context(scratch)).absolute()
        environment = {"PYTHONPATH": str(root), "PYTHONDONTWRITEBYTECODE": "1"}
        replica = Child("tenants_app:app", root / "replica", PATIENCE_S, environment=environment)
        stack.callback(replica.kill)
        measured = _Run(root, replica, stack, groups, effects // groups)
        measured.start_replica("tenant")
        stalls = stack.enter_context(watching_for_stalls())
        gc.disable()  # A collection in this process would look like a pause of the replica.
        stack.callback(gc.enable)
        for name, title in TITLES.items():
            print(f"Measuring: {title}.", file=sys.stderr)
            measured.waits = waits[name] = []
            getattr(measured, name)()
    steps = {name: _longest(each, stalls) for name, each in waits.items()}
    return {"machine": machine(), "groups": groups, "effects": effects, "steps": steps}


def show(results: dict[str, Any]) -> None:
    """Print a row for each step."""
    heading = f"{results['effects']:,} effects in {results['groups']:,} groups"
    table = Table(heading, "longest wait", "without stalls", "most CPU time", box=None)
    for name, step in results["steps"].items():
        table.add_row(TITLES[name], *(f"{took_ms:,.0f} ms" for took_ms in step.values()))
    stdout_console().print(table)


main = program(run, show)

if __name__ == "__main__":
    main()
