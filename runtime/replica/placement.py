"""Placement: on which cores the four processes run, and how long each spins before it sleeps.

A command passes the *gateway* (sockets), *consensus* (Raft), the *journal* (disk) and *logic* (the
app's code), in that order. To *spin* is to poll for work instead of sleeping. A *job* visits many
actors, a batch at a time. The supervisor calls `Placement.poll`, and each call is a *poll*.

There are three profiles:

    shared      For machines with fewer cores than processes. While batches are small, consensus,
                journal and logic share one core, and the gateway has the others. Under load, each
                may run on any core. Gateway and consensus spin while they process commands, and
                yield the core between two checks.
    spread      The kernel chooses the cores. After traffic, each process spins for about two
                syncs before it sleeps, so that no hop of the next command has to wake a core.
    dedicated   Each process has its own core and spins for a long time. This gives the lowest latency, on
                machines with many cores.

Placement affects speed only. If the kernel refuses to move a process, it stays where it is.

Only `shared` moves processes while they run. Each poll with traffic takes four steps:

    1  Measure what was handled since the last poll (`_measure_traffic`), and the use of the cores.
    2  Choose the `Arrangement` that suits the recent polls (`_arrangement_for`).
    3  Put off a return to the shared core, if the last return did not last (`Backoff`).
    4  Turn the arrangement into cores for each process (`_cores_in`), and move the processes.

A *local* replica is one that is alone and listens only on loopback. Logic is *loaded* from
LOADED_SHARE of a core, *busy* from BUSY_SHARE, and *saturated* if it reaches BUSY_SHARE when its
waits for a core count too.

The rest of this text gives the rules, and the reasons for them.

Small and large batches. The processes handle a single command one after another, so a second core
does not make it faster, and waking a sleeping core takes longer than processing the command. Under
load the processes work in parallel and need the cores. `Placement` reads the replica's metrics, and
tells the two cases apart by the size of the batches. A steady load can be close to a threshold, so
each return to the shared core that does not last delays the next.

A local replica has its clients on the same cores, and a command costs its client as much as the
gateway. So `shared` has further rules for it:

- The gateway joins the other three on their core, and leaves the rest to the clients. Otherwise
  gateway and clients would take turns on one core while the other one idles. With this rule, 50
  clients get 1.4 to 1.6 times as many answers.
- The processes also stay together with large batches, if most of their time goes to sockets.
- While logic is busy, the other three leave its core, or they would take a tenth of its time.
- Logic gets that core as soon as it is loaded, if everything else, clients included, fits on the
  other cores. Clients that send at their own pace keep batches small until a backlog has formed. So
  by batch size alone, the four would crowd one core, fall behind, spread out, catch up and crowd it
  again.
- Only the gateway spins, briefly and only after a reply. Without that spin, a lone command takes up
  to a fifth longer. Spinning while the command is being synced to disk gains nothing.

Saturated logic may use every core. A replica chooses its core without knowing what else runs there,
such as another replica with the same id. Saturated logic rarely sleeps, so sharing a core would
save few wake-ups, and the kernel can move it to a core that is free.

If the other replicas run on the same machine:

- With `shared`, no process spins. Twelve processes keep two cores awake anyway, and spinning would
  take time from the others. Without spinning, a single command takes 0.84 times as long, and its
  p99 is half. With `spread`, the processes spin only briefly.
- While the replicas run a job and little else, they divide the cores by role (`_cores_by_role`).
  Each batch of the job is replicated, and applied by the leader, before the next one is proposed.
  These steps cannot overlap, so they share the first core. The followers' logic, for which no batch
  waits, gets the other cores. If the job makes it fall behind there, it may use all of them.
- While a follower's logic works off any other backlog, its gateway, consensus and journal leave
  logic's core. Otherwise each commit would wait for the scheduler's next tick.

Under a CPU quota, `shared` and `spread` spin at most briefly, since spinning would use it up.

All four processes get the shortest time slices. With the default ones, another CPU-bound program
keeps its core until the scheduler's next tick, and each process that a command passes has to wait
for that. Next to a program that uses both cores fully, the median of one command is 0.2 ms with
short slices and 3.9 ms without.
"""

import contextlib
import os
import random
import time
from collections.abc import Collection, Mapping
from enum import Enum, auto
from pathlib import Path

from attrs import define, field, frozen

from ...shm import Counters, request_slice
from ..errors import OperatorError
from .cgroups import CGROUPS, own_membership, quota_cores
from .config import NS_PER_S, ReplicaConfig
from .host_address import is_loopback
from .topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC, PROCESSES

SHARED, SPREAD, DEDICATED = PROFILES = ("shared", "spread", "dedicated")
SPIN_NS = {SHARED: 500_000, SPREAD: 500_000, DEDICATED: 1_000_000}
"""The longest time to spin. Most disks need less than this for a sync."""
BRIEF_SPIN_NS = 20_000
"""The limit where spinning takes CPU time that is needed for work."""
LOCAL_SPIN_NS = 50_000
"""A client on the same machine sends its next request within this time."""
SPIN_BATCH_BYTES_MAX = 16 * 1024
"""A process does not spin after a batch that was larger than this, since the other processes then
need the core."""
SLICE_NS = 100_000
"""The shortest time slice that the scheduler gives."""
ITERATION_BYTES_MAX = 4096
"""Batches count as small up to this many client bytes per iteration of the gateway's loop."""
BATCH_BYTES_MAX = 8192
"""Batches count as small up to this many bytes in one write of the journal."""
BUSY_SHARE = 0.8
"""A process that runs for this share of the time keeps a core busy."""
LOADED_SHARE = 0.3
"""If logic runs for this share of the time, the four together need more than half of a core, and
commands begin to queue for it."""
LONE_BATCH_BYTES_MAX = 256
"""Batches up to this size hold a command or two, so a second core would have nothing to overlap."""
BURST_BYTES = 64 * 1024
"""If this much is written between two polls, and twice as much as before, logic counts as loaded.
Its share of that time says little, since the burst may only just have begun."""
LOADED_POLLS = 3
"""Logic keeps its core for this many polls after it was last seen to be loaded."""
TRICKLE_BYTES_MAX = 2048
"""Polls with up to this many client bytes do not count toward LOADED_POLLS, since the next burst
may come at any time."""
CORE_TIMES = Path("/proc/stat")
QUIET_POLLS = 2
"""The three processes share a core after batches were small for this many polls in a row."""
HOLD_POLLS = (16, 600)
"""Processes that leave their shared core again soon after they returned stay away for this many polls:
the first time, and at most. Each time lasts four times as long as the one before."""
SETTLED_POLLS = 100
"""Once the processes have stayed on the shared core for this many polls, their return there counts
as a success, and the next delay starts from zero again."""
LIGHTER_SHARE = 2 / 3
"""The processes may return to the shared core at once if the load falls to this share of what made
them leave."""
LAG_ENTRIES_MAX = 16
"""A follower's logic counts as behind beyond this many entries, or about 30 ms of a job."""


def profile_for(name: str, cores: int) -> str:
    """Return the profile of this name, or, if it is empty, the one for this number of cores.

    Raises OperatorError for an unknown name, and if there are too few cores.
    """
    if not name:
        return SHARED if cores < len(PROCESSES) else SPREAD
    if name not in PROFILES:
        raise OperatorError(
            f"{name!r} is not a valid placement: choose one of {', '.join(PROFILES)}."
        )
    if name == DEDICATED and cores < len(PROCESSES):
        raise OperatorError(
            f"The placement {DEDICATED} gives each of {len(PROCESSES)} processes a core, and this replica may use {cores}: "
            f"choose {SHARED}, or give it more cores."
        )
    return name


def usable_cores() -> int:
    """Return how many cores this process can keep busy. A CPU quota may allow fewer than it has."""
    return min(len(os.sched_getaffinity(0)), quota_cores(own_membership(), CGROUPS))


def is_local(config: ReplicaConfig) -> bool:
    """Return whether the replica is alone, and only clients on this machine can reach it."""
    return not config.peer_address and is_loopback(config.host)


def has_local_peers(peer_address: str) -> bool:
    """Return whether the other replicas of the cluster run on this machine."""
    return bool(peer_address) and is_loopback(peer_address)


def spin_ns(profile: str, process: str, peer_address: str = "", *, local: bool = False) -> int:
    """Return how long a process spins before it sleeps, by the rules in the module docstring."""
    shares_machine = has_local_peers(peer_address)
    has_quota = usable_cores() < len(os.sched_getaffinity(0))
    if profile == DEDICATED:
        return SPIN_NS[DEDICATED]
    if profile == SPREAD:
        brief_ns = 0 if process == GATEWAY else BRIEF_SPIN_NS
        return brief_ns if shares_machine or has_quota else SPIN_NS[SPREAD]
    spinning = (GATEWAY,) if local else (GATEWAY, CONSENSUS)
    if shares_machine or process not in spinning:
        return 0
    if has_quota:
        return BRIEF_SPIN_NS
    return LOCAL_SPIN_NS if local else SPIN_NS[SHARED]


def cpu_time_ns(pid: int) -> int:
    """Return a process's CPU time, or 0 if the kernel does not report it."""
    with contextlib.suppress(OSError):
        return int(Path(f"/proc/{pid}/schedstat").read_bytes().split()[0])
    return 0


def runnable_time_ns(pid: int) -> int:
    """Return how long a process has run or waited for a core, or 0 if the kernel does not report it."""
    with contextlib.suppress(OSError):
        running_ns, waiting_ns, *_ = Path(f"/proc/{pid}/schedstat").read_bytes().split()
        return int(running_ns) + int(waiting_ns)
    return 0


def spare_time_ns(cores: Collection[int]) -> int:
    """Return how long these cores have been idle or run work of low priority, such as a snapshot's;
    0 if the kernel does not report it."""
    names, ticks = {f"cpu{core}" for core in cores}, 0
    with contextlib.suppress(OSError, ValueError):
        for name, *times in map(str.split, CORE_TIMES.read_text().splitlines()):
            if name in names:
                _, nice, _, idle, waiting_for_disk = map(int, times[:5])
                ticks += nice + idle + waiting_for_disk
    return ticks * NS_PER_S // os.sysconf("SC_CLK_TCK")


def _increases(previous: tuple[int, ...], current: tuple[int, ...]) -> list[int]:
    """Return by how much each of several running totals has grown between two readings."""
    return [later - earlier for earlier, later in zip(previous, current, strict=True)]


@frozen
class Traffic:
    """What gateway and journal have handled since the last check: the bytes from clients and the
    turns of the gateway's loop, and the bytes and batches that the journal has written."""

    bytes_in: int = 0
    turns: int = 0
    bytes: int = 0
    batches: int = 0

    @property
    def is_small(self) -> bool:
        """Whether the average batch was small, both in the gateway and in the journal."""
        return (
            self.bytes_in <= ITERATION_BYTES_MAX * self.turns
            and self.bytes <= BATCH_BYTES_MAX * self.batches
        )

    @property
    def is_concurrent(self) -> bool:
        """Whether the average batch holds more than a command or two."""
        return self.bytes > LONE_BATCH_BYTES_MAX * self.batches

    @property
    def load_bytes(self) -> int:
        """The measure by which `Backoff` compares loads."""
        return max(self.bytes_in, self.bytes)

    def is_burst_after(self, previous: Traffic) -> bool:
        """Return whether the load has jumped since the previous poll; see BURST_BYTES."""
        return self.is_concurrent and self.bytes >= max(BURST_BYTES, 2 * previous.bytes)


class Arrangement(Enum):
    """How the profile `shared` places the processes under the current load."""

    TOGETHER = auto()
    """The processes share one core. This suits small batches, which they handle one after
    another."""
    ANYWHERE = auto()
    """Each process may run on any core. This suits large batches."""
    LOGIC_ALONE = auto()
    """Logic on a core of its own, and the other three on the rest."""


@define
class Backoff:
    """Keeps the processes from moving back and forth under a load that is close to a threshold."""

    _hold_polls: int = 0
    """For how many polls the processes will stay away, the next time that they leave the core."""
    _polls_left: int = 0
    """The number of polls for which the processes still stay away from the core."""
    _polls_together: int = 0
    """The number of polls for which the processes have shared the core since they last moved
    there."""
    _load_bytes: int = 0
    """The load that last made them leave."""

    def allows_sharing(self, traffic: Traffic, *, together: bool) -> bool:
        """Return whether the processes may move onto one core. Call this once for each poll with
        traffic. `together` says whether they share the core now."""
        if together:
            self._polls_together += 1
        self._polls_left = max(0, self._polls_left - 1)
        is_lighter = traffic.load_bytes < LIGHTER_SHARE * self._load_bytes
        is_delay_over = self._polls_left == 0
        return is_delay_over or is_lighter or not traffic.is_concurrent

    def shared(self) -> None:
        """Record that the processes have moved onto one core."""
        self._polls_left = self._polls_together = 0

    def left(self, traffic: Traffic, previous: Traffic) -> None:
        """Record that the processes have left the shared core because of this traffic."""
        # After a long stay, or at a sudden burst, the last return was no mistake: start afresh.
        if self._polls_together >= SETTLED_POLLS or traffic.is_burst_after(previous):
            self._hold_polls = 0
        self._load_bytes = traffic.load_bytes
        self._polls_left = self._hold_polls
        shortest, longest = HOLD_POLLS
        self._hold_polls = min(max(4 * self._hold_polls, shortest), longest)


@define
class Placement:
    """Assigns the four processes of a replica to cores. The supervisor uses it."""

    profile: str
    cores: tuple[int, ...]
    """The cores that the replica may use."""
    replica_id: int
    local: bool = False
    """See `is_local`."""
    local_peers: bool = False
    """See `has_local_peers`."""
    core_offset: int = 0
    """Added to the replica's id to choose its core."""
    pids: dict[str, int] = field(factory=dict[str, int], init=False)
    metrics: dict[str, Counters] = field(factory=dict[str, Counters], init=False)
    _times_ns: tuple[int, ...] = field(default=(), init=False)
    """The clock, the CPU time of gateway and logic, and the spare time, at the last check."""
    _runnable_ns: tuple[int, ...] = field(default=(), init=False)
    """The clock and logic's runnable time at the last check."""
    _is_logic_saturated: bool = field(default=False, init=False)
    """Whether logic would keep a core busy, if it had one to itself."""
    _traffic_totals: tuple[int, ...] = field(default=(0, 0, 0, 0), init=False)
    """The totals of the four counters of `Traffic` at the last poll."""
    _last_traffic: Traffic = field(factory=Traffic, init=False)
    """The traffic that the latest poll has measured."""
    _small_polls: int = field(default=0, init=False)
    """For how many polls in a row the batches have been small."""
    _loaded_polls_left: int = field(default=0, init=False)
    """For how many more polls logic keeps a core of its own."""
    _backoff: Backoff = field(factory=Backoff, init=False)
    _arrangement: Arrangement = field(default=Arrangement.ANYWHERE, init=False)
    _assigned: dict[str, frozenset[int]] = field(factory=dict[str, frozenset[int]], init=False)
    """The cores to which each process was last moved."""
    _least_lag_entries: int = field(default=0, init=False)
    """The least number of committed entries that logic had yet to apply, since it began the running
    jobs."""

    @classmethod
    def of(
        cls, name: str, replica_id: int, *, local: bool = False, local_peers: bool = False
    ) -> Placement:
        """Create the placement for a profile; see `profile_for`. Raises OperatorError."""
        cores = tuple(sorted(os.sched_getaffinity(0)))
        usable = usable_cores()
        # Under a quota, the host's cores may also run other clusters' replicas with the same id.
        offset = random.randrange(len(cores)) if usable < len(cores) and not local_peers else 0
        return cls(profile_for(name, usable), cores, replica_id, local, local_peers, offset)

    @property
    def together(self) -> bool:
        """Whether the processes are placed for small batches."""
        return self._arrangement is Arrangement.TOGETHER

    def begin(self, pids: Mapping[str, int], metrics_file: Path) -> None:
        """Place the processes, once the replica is ready."""
        self.pids = dict(pids)
        self._times_ns = self._runnable_ns = ()
        self._is_logic_saturated = False
        self._small_polls = self._loaded_polls_left = 0
        self._backoff = Backoff()
        self._arrangement, self._assigned = Arrangement.ANYWHERE, {}
        self._traffic_totals = (0, 0, 0, 0)
        for pid in pids.values():
            request_slice(pid, SLICE_NS)
        if self.profile == DEDICATED:
            for process, core in zip(PROCESSES, self.cores, strict=False):
                self._move(process, frozenset({core}))
        elif self.profile == SHARED and len(self.cores) > 1:
            self.metrics = {role: Counters.attach(metrics_file, role) for role in PROCESSES}

    def poll(self) -> None:
        """Check the size of the batches, and move the processes if it has changed.

        The supervisor calls this about ten times a second.
        """
        if not self.metrics:
            return
        cores = tuple(sorted(os.sched_getaffinity(0)))
        if cores != self.cores:  # A container can get different cores while it runs.
            self.cores, self._assigned = cores, {}
            self._arrange(self._arrangement)
        previous = self._last_traffic
        traffic = self._last_traffic = self._measure_traffic()
        if not traffic.bytes_in and not traffic.batches:
            self._times_ns = ()  # An idle time must not lower the shares that are measured next.
            return
        self._is_logic_saturated = self._runnable_share() >= BUSY_SHARE
        wanted = self._arrangement_for(traffic, previous)
        may_share = self._backoff.allows_sharing(traffic, together=self.together)
        wants_to_share = wanted is Arrangement.TOGETHER
        if wants_to_share and not may_share:
            wanted = self._arrangement  # The return is put off, so the processes stay as they are.
        elif wants_to_share and not self.together:
            self._backoff.shared()
        elif self.together and not wants_to_share:
            self._backoff.left(traffic, previous)
        self._arrange(wanted)

    def _arrangement_for(self, traffic: Traffic, previous: Traffic) -> Arrangement:
        """Count this poll, and return the arrangement that suits the recent ones."""
        gateway_share, logic_share, spare_share = self._measure_core_shares()
        core_count = len(self.cores)
        # Decide for how much longer logic counts as loaded. Its share only counts if all other
        # work would fit on the remaining cores. Shares are measured in cores.
        other_work_share = core_count - spare_share - logic_share
        other_work_fits = other_work_share <= BUSY_SHARE * (core_count - 1)
        if logic_share >= LOADED_SHARE and other_work_fits and traffic.is_concurrent:
            self._loaded_polls_left = LOADED_POLLS
        elif self.local and traffic.is_burst_after(previous):
            self._loaded_polls_left = max(self._loaded_polls_left, 1)
        elif self._loaded_polls_left and traffic.bytes_in > TRICKLE_BYTES_MAX:
            self._loaded_polls_left -= 1

        # Large batches count as small too if most of their time goes to the sockets.
        is_small = traffic.is_small or gateway_share > 2 * logic_share
        self._small_polls = self._small_polls + 1 if is_small else 0

        if self._loaded_polls_left:
            return Arrangement.LOGIC_ALONE
        if self._small_polls >= QUIET_POLLS or (is_small and self.together):
            return Arrangement.TOGETHER
        return Arrangement.LOGIC_ALONE if logic_share >= BUSY_SHARE else Arrangement.ANYWHERE

    def end(self) -> None:
        """Forget the processes, which have ended."""
        for counters in self.metrics.values():
            counters.close()
        self.metrics = {}
        self.pids = {}

    def _measure_traffic(self) -> Traffic:
        """Return how much the counters have grown since the last poll."""
        gateway, journal = self.metrics[GATEWAY].counters, self.metrics[JOURNAL].counters
        counters = gateway["bytes_in"], gateway["turns"], journal["bytes"], journal["batches"]
        previous = self._traffic_totals
        self._traffic_totals = tuple(counter.value for counter in counters)
        bytes_in, turns, written_bytes, batches = _increases(previous, self._traffic_totals)
        return Traffic(bytes_in, turns, written_bytes, batches)

    def _measure_core_shares(self) -> tuple[float, float, float]:
        """Return how many cores gateway and logic have used since the last check, and how many were
        spare. Only a local replica measures this."""
        if not self.local:
            return 0, 0, 0
        previous = self._times_ns
        self._times_ns = (
            time.monotonic_ns(),
            cpu_time_ns(self.pids[GATEWAY]),
            cpu_time_ns(self.pids[LOGIC]),
            spare_time_ns(self.cores),
        )
        if not previous:
            return 0, 0, 0
        elapsed, gateway, logic, spare = _increases(previous, self._times_ns)
        return gateway / elapsed, logic / elapsed, spare / elapsed

    def _runnable_share(self) -> float:
        """Return for what share of the time since the last check logic has run or waited to run."""
        previous = self._runnable_ns
        self._runnable_ns = time.monotonic_ns(), runnable_time_ns(self.pids[LOGIC])
        if not previous:
            return 0
        elapsed, runnable = _increases(previous, self._runnable_ns)
        return runnable / elapsed

    def _arrange(self, arrangement: Arrangement) -> None:
        self._arrangement = arrangement
        for process, cores in self._cores_in(arrangement).items():
            # If only one core is left, the set of all other cores is empty.
            self._move(process, cores or frozenset(self.cores))

    def _cores_in(self, arrangement: Arrangement) -> dict[str, frozenset[int]]:
        """Return the cores on which each process may run."""
        cores = frozenset(self.cores)
        if arrangement is Arrangement.ANYWHERE:
            return dict.fromkeys(PROCESSES, cores)
        if arrangement is Arrangement.LOGIC_ALONE:
            vacated_core = self._core(1)
            logic_cores = cores if self._is_logic_saturated else vacated_core
            return dict.fromkeys(PROCESSES, cores - vacated_core) | {LOGIC: logic_cores}
        # The arrangement is TOGETHER from here on.
        if self.local_peers and not self._last_traffic.is_concurrent:
            by_role = self._cores_by_role()
            if by_role is not None:
                logic_cores, remaining_cores = by_role
                return dict.fromkeys(PROCESSES, remaining_cores) | {LOGIC: logic_cores}
        own_core = self._core(0)
        gateway_cores = own_core if self.local else cores - own_core
        logic_cores = cores if self._is_logic_saturated else own_core
        # Consensus and journal always share the replica's own core.
        return dict.fromkeys(PROCESSES, own_core) | {GATEWAY: gateway_cores, LOGIC: logic_cores}

    def _cores_by_role(self) -> tuple[frozenset[int], frozenset[int]] | None:
        """Divide the cores by role among replicas on one machine: return the cores for logic, and
        those for the other three processes. Return None unless logic has work that the size of the
        batches does not show, namely a job or a follower's backlog."""
        consensus = self.metrics[CONSENSUS].counters
        logic = self.metrics[LOGIC].counters
        is_leader = consensus["leader"].value == self.replica_id
        lag_entries = consensus["commit_index"].value - logic["applied_index"].value
        cores, first_core = frozenset(self.cores), frozenset(self.cores[:1])

        if not logic["jobs_running"].value:
            self._least_lag_entries = lag_entries
            if is_leader or lag_entries <= LAG_ENTRIES_MAX:
                return None
            # A follower's logic has a backlog, so the other three leave its core.
            return self._core(0), cores - self._core(0)

        if is_leader:
            return first_core, first_core
        self._least_lag_entries = min(self._least_lag_entries, lag_entries)
        # A follower's logic gets all cores if the job has made its lag grow. Lag from before the
        # job does not count.
        if lag_entries > self._least_lag_entries + LAG_ENTRIES_MAX:
            return cores, first_core
        return cores - first_core, first_core

    def _core(self, distance: int) -> frozenset[int]:
        """Return this replica's own core, or the one at this distance after it."""
        at = self.core_offset + self.replica_id + distance
        return frozenset({self.cores[at % len(self.cores)]})

    def _move(self, process: str, cores: frozenset[int]) -> None:
        if cores == self._assigned.get(process):
            return
        self._assigned[process] = cores
        with contextlib.suppress(OSError, KeyError):
            os.sched_setaffinity(self.pids[process], cores)
