"""What a campaign does to a cluster: faults, and the operator's everyday work.

Each is a coroutine in FAULTS or OPERATIONS, which undoes its own harm after a while. They keep to what
the manual promises to survive: for example, a disk is lost only while a majority stays intact.
"""

import asyncio
import contextlib

from attrs import evolve

from leftfold.tools.history.log_reader import open_history

from .bad_blocks import KINDS, SIZES, BadBlock
from .cluster import Refused
from .hardware import HOSTS
from .loop import MS, SECOND
from .memory import EXHAUSTED, FULL, ROOMY, use_memory
from .network import CLIENTS
from .workload import BUILDS, tallies

FAULTS, OPERATIONS = [], []
FAULTS_ON_REQUEST = []
"""No seed draws these unless it is told to."""


def fault(function):
    FAULTS.append(function)
    return function


def fault_on_request(function):
    FAULTS_ON_REQUEST.append(function)
    return function


def operation(function):
    OPERATIONS.append(function)
    return function


class Chaos:
    """From `start` until `stop`, it starts the given actions at random, `pause_s` apart on average."""

    def __init__(self, cluster, actions, pause_s):
        self.cluster, self.rng = cluster, cluster.rng
        self.actions = actions
        self.pause_s = pause_s
        self.build_number = 0
        self.build_with = tallies
        """Gives the build with a number, for `upgrade`."""
        self._tasks = []
        self.reset_members()

    def reset_members(self):
        """The cluster is new, and all of its replicas vote."""
        self.voters = set(self.cluster.replicas)
        self.members = set(self.voters)
        """The voters and the learners, as of the last change that is known to be complete."""
        self.is_changing_members = False
        self.first_seen_in_term = {}
        """The first entry of each term that the operator saw at the end of a log."""

    def start(self):
        self._tasks.append(self.cluster.spawn(self._run()))

    async def _run(self):
        while True:
            await asyncio.sleep(self.rng.expovariate(1 / self.pause_s))
            self.strike()

    def strike(self, action=None):
        """Start this action or a random one now, unless it is stopped."""
        if self._tasks:
            action = action or self.rng.choice(self.actions)
            self._tasks.append(self.cluster.spawn(self._try(action)))

    async def _try(self, action):
        with contextlib.suppress(Refused, OSError):  # An operator's request has failed.
            await action(self)

    def stop(self):
        """Leave everything as broken as it is."""
        for task in self._tasks:
            task.cancel()
        self._tasks.clear()

    def victim(self):
        """A replica, and quite often the leader."""
        leader = self.cluster.current_leader()
        if leader is not None and self.rng.random() < 0.4:
            return leader
        return self.rng.choice(self.possible_members())

    def possible_members(self):
        return [replica for replica in self.cluster if not self.is_removed(replica)]

    def is_removed(self, replica):
        is_unknown = replica.id not in self.members and not self.is_changing_members
        return is_unknown or bool(replica.said("a member of") or replica.said("was removed"))

    def intact(self):
        """The voters that count toward a quorum: they have been ready since their disk was new, and
        need not wait for the others to decide a torn batch."""
        voters = [self.cluster[id] for id in sorted(self.voters)]
        return [voter for voter in voters if voter.has_served and not voter.is_in_doubt]

    def may_lose_a_disk(self):
        others = len(self.intact()) - 1
        return 2 * others > len(self.voters) and not self.is_changing_members

    async def a_while(self):
        await asyncio.sleep(self.rng.random() * self.rng.choice((0.1, 1, 1, 4)))

    async def start_later(self, replica):
        await self.a_while()
        if not replica.is_up and not self.is_removed(replica):
            replica.start(fast_path=self.rng.random() < 0.7)

    async def until(self, condition, within_s=5):
        for _ in range(within_s * 20):
            if condition():
                return
            await asyncio.sleep(0.05)

    def leader(self):
        if (leader := self.cluster.current_leader()) is None:
            raise Refused
        return leader


# Processes and machines


@fault
async def kill(chaos):
    (replica := chaos.victim()).kill()
    await chaos.start_later(replica)


@fault
async def power_cut(chaos):
    (replica := chaos.victim()).cut_power()
    await chaos.start_later(replica)


@fault
async def crash_while_writing(chaos):
    (replica := chaos.victim()).crash_in_disk_call(
        chaos.rng.randrange(12), power=chaos.rng.random() < 0.8
    )
    await chaos.until(lambda: not replica.is_up)
    replica.disk.calls_left = None
    await chaos.start_later(replica)


@fault
async def blackout(chaos):
    replicas = chaos.cluster.running
    for replica in replicas:
        replica.cut_power()
    await asyncio.gather(*map(chaos.start_later, replicas))


@fault
async def outage(chaos):
    """All replicas are down for so long that schedules miss many runs."""
    replicas = chaos.cluster.running
    for replica in replicas:
        chaos.rng.choice((replica.stop, replica.kill))()
    await asyncio.sleep(chaos.rng.uniform(1, 6))
    await asyncio.gather(*map(chaos.start_later, replicas))


@fault
async def pause(chaos):
    if (replica := chaos.victim()).is_up:
        replica.pause(*chaos.rng.choice(([], ["gateway"], ["consensus"], ["journal"], ["logic"])))
        await chaos.a_while()
        await chaos.a_while()
        replica.resume()


@fault
async def stuck_logic(chaos):
    if (replica := chaos.victim()).is_up:
        replica.pause("logic")
        await asyncio.sleep(chaos.rng.uniform(2, 7))
        replica.resume()


@fault
async def slow_logic(chaos):
    (replica := chaos.victim()).logic_delay_ns = chaos.rng.randrange(300 * MS)
    await chaos.a_while()
    replica.logic_delay_ns = 0


@fault
async def kill_fork(chaos):
    replica = chaos.victim()
    await chaos.until(
        lambda: replica.is_up and replica.logic and replica.logic.snapshots.has_children
    )
    if replica.is_up:
        replica.kill_children()


@fault
async def clock_step(chaos):
    replica, step_s = chaos.victim(), chaos.rng.choice((0.3, 5, 600)) * chaos.rng.uniform(-1, 1)
    replica.note(f"sets its clock to {step_s:+.1f} s")
    replica.wall_offset_ns = int(step_s * SECOND)


# The network


@fault
async def partition(chaos):
    cluster, rng = chaos.cluster, chaos.rng
    cluster.partition(chaos.victim(), chaos.victim(), clients=rng.random() < 0.3)
    await chaos.a_while()
    cluster.heal()


@fault
async def one_way_partition(chaos):
    cluster, rng, id = chaos.cluster, chaos.rng, chaos.victim().id
    is_deaf = rng.random() < 0.5
    for other in (CLIENTS, *cluster.replicas):
        if other != id and rng.random() < 0.7:
            cluster.cut(*((other, id) if is_deaf else (id, other)))
    await chaos.a_while()
    cluster.heal()


@fault
async def leader_hidden_from_clients(chaos):
    cluster, leader = chaos.cluster, chaos.leader()
    cluster.cut(CLIENTS, leader.id)
    cluster.cut(leader.id, CLIENTS)
    cluster.reached["leader hidden from clients"] += 1
    await asyncio.sleep(chaos.rng.uniform(1, 6))
    cluster.heal()


@fault
async def connection_reset(chaos):
    if not (replica := chaos.victim()).is_up:
        return
    gateway = replica.generation.gateway
    to_peers = [end for link in gateway.links.values() for end in (link.regular, link.bulk)]
    if ends := [*gateway.clients.values(), *to_peers]:
        end = chaos.rng.choice(ends)
        replica.note(f"has a connection to {end.other.host} reset")
        end.reset()


@fault
async def slow_link(chaos):
    cluster, rng, id = chaos.cluster, chaos.rng, chaos.victim().id
    cluster.note(f"the links to replica {id} are slow")
    for other in cluster.replicas:
        cluster.network.slow[other, id] = rng.randrange(rng.choice((20, 200)) * MS)
        cluster.network.bytes_per_s[other, id] = rng.randrange(200_000, 2_000_000)
    await asyncio.sleep(4 * rng.random())
    cluster.heal()


@fault
async def packet_loss(chaos):
    chaos.cluster.note("the network loses packets")
    chaos.cluster.network.loss = chaos.rng.choice((0.02, 0.2))
    await chaos.a_while()
    chaos.cluster.network.loss = 0


# Disks


@fault
async def slow_disk(chaos):
    replica = chaos.victim()
    replica.note("has a slow disk")
    replica.disk.sync_ns = chaos.rng.randrange(5 * MS, 150 * MS)
    await asyncio.sleep(5 * chaos.rng.random())
    chaos.cluster.hardware.equip(replica)


@fault
async def full_disk(chaos):
    replica = chaos.victim()
    disk = replica.disk
    disk.is_nearly_full, disk.is_full = True, chaos.rng.random() < 0.4
    replica.note(f"has a {'full' if disk.is_full else 'nearly full'} disk")
    await asyncio.sleep(4 * chaos.rng.random())
    disk.is_nearly_full = disk.is_full = False
    await chaos.start_later(replica)


@fault_on_request
async def full_memory(chaos):
    percent = chaos.rng.choice((FULL, EXHAUSTED, EXHAUSTED))
    chaos.cluster.note(f"{percent} % of memory is in use")
    use_memory(chaos.cluster, percent)
    try:
        await asyncio.sleep(4 * chaos.rng.random())
    finally:
        use_memory(chaos.cluster, ROOMY)


@fault
async def lost_disk(chaos):
    replica = chaos.victim()
    if chaos.may_lose_a_disk() and _is_founder(replica):
        replica.empty_disk()
        if replica.id % 2:
            replica.config = evolve(replica.config, objection_to_founding="There are backups.")
        await chaos.start_later(replica)


def _is_founder(replica):
    """Only such a member can start again with an empty disk. A sole founder would begin a new log."""
    return len(replica.identity.founders) > 1 and not replica.identity.joining


@fault
async def damaged_journal(chaos):
    replica = chaos.victim()
    if chaos.may_lose_a_disk() and replica.has_journal and replica.when_journal_is_refused is None:
        replica.damage_journal()
        await chaos.start_later(replica)


@fault
async def damaged_snapshot(chaos):
    """It costs only a longer replay, if the log reaches back to the snapshot before."""
    replica = chaos.victim()
    if replica.is_ready and len(open_history(replica.directory).snapshots) > 1:
        replica.damage_snapshot()
        await chaos.start_later(replica)


@fault
async def damaged_last_batch(chaos):
    """The journal drops it, though it may have been acknowledged."""
    replica = chaos.victim()
    synced_ns = replica.disk.synced_ns
    for _ in range(1000):
        await asyncio.sleep(0.002)  # A mark follows a batch within 5 ms.
        if replica.disk.synced_ns > synced_ns:
            break
    if not replica.is_ready:
        return
    replica.kill()
    await chaos.a_while()
    is_untouched = replica.has_served and not replica.is_up
    if chaos.may_lose_a_disk() and is_untouched and replica.may_drop_last_batch:
        replica.damage_last_batch(in_header=chaos.rng.random() < 0.3)
    await chaos.start_later(replica)


@fault
async def bad_block(chaos):
    """It shows after a power cut, which may have reached the other replicas too, one by one."""
    cluster, rng, replica = chaos.cluster, chaos.rng, chaos.victim()
    others = [other for other in cluster.running if other is not replica and rng.random() < 0.4]
    for victim in (*others, replica):
        await asyncio.sleep(0.2 * rng.random())
        victim.cut_power()
    if chaos.may_lose_a_disk() and replica.has_served and _is_founder(replica):
        block = _draw_bad_block(rng, replica)
        if not block.leaves_no_trace:
            replica.damage_block(block)
            replica.when_journal_is_refused = lambda: (replica.empty_disk(), replica.start())
    await asyncio.gather(*map(chaos.start_later, (*others, replica)))


def _draw_bad_block(rng, replica):
    """Half of them are at the end of the log, which is the hardest place."""
    path, position = replica.log_end
    if rng.random() < 0.5:
        patterns = ("journal/*.log", "journal/vote", "snapshots/*.lfs")
        path = rng.choice(
            sorted(path for each in patterns for path in replica.directory.glob(each))
        )
        position = rng.randrange(len(path.read_bytes().rstrip(b"\0")) or 1)
    return BadBlock.draw(rng, path, rng.choice(KINDS), rng.choice(SIZES), position)


# The operator


@operation
async def restart(chaos, replica=None):
    replica = replica or chaos.victim()
    replica.stop()
    await chaos.until(lambda: not replica.is_up, 12)
    await chaos.start_later(replica)


@operation
async def snapshot(chaos):
    await chaos.cluster.request(chaos.victim(), "snapshot")


@operation
async def transfer(chaos):
    await chaos.cluster.request(chaos.leader(), "transfer", to=chaos.victim().id)


@operation
async def upgrade(chaos):
    cluster = chaos.cluster
    if not chaos.leader().logic.builds.offered.sources:
        return
    chaos.build_number = (chaos.build_number + 1) % BUILDS
    cluster.build = chaos.build_with(chaos.build_number)
    cluster.note(f"build {chaos.build_number} is installed")
    for replica in cluster:
        replica.build = cluster.build
    for replica in cluster.running:
        replica.stop()
        await chaos.until(lambda r=replica: not r.is_up, 12)
        if not replica.is_up and not chaos.is_removed(replica):
            replica.start()
        await chaos.until(lambda r=replica: r.is_ready, 2)
    await chaos.a_while()
    for step in ("back", "now")[: chaos.rng.randrange(3)]:
        await cluster.request(chaos.leader(), "upgrade", operation=step)
        cluster.reached["rollback"] += step == "back"
        await chaos.a_while()


@operation
async def add_learner(chaos):
    """It stays a learner, unless a later change promotes or removes it."""
    if chaos.members == chaos.voters:
        await change_members(chaos, _add_learner)


async def _add_learner(chaos, leader):
    await chaos.start_later(await chaos.cluster.add_member(leader, promote=False))


async def _change_voters(chaos, leader):
    cluster = chaos.cluster
    learners = chaos.members - chaos.voters
    if learners and chaos.rng.random() < 0.3:
        await cluster.request(leader, "members", operation="promote", id=min(learners))
    elif len(chaos.voters) > 2 and chaos.rng.random() < 0.5:
        await cluster.request(leader, "members", operation="remove", id=chaos.victim().id)
    else:
        await chaos.start_later(await cluster.add_member(leader))


@operation
async def change_members(chaos, change=_change_voters):
    cluster, leader = chaos.cluster, chaos.leader()
    is_safe = len(chaos.intact()) == len(chaos.voters) and not chaos.is_changing_members
    has_spare_host = max(cluster.replicas) + 1 in HOSTS
    if not (is_safe and has_spare_host and leader.config.peer_address):
        return
    chaos.is_changing_members = True
    with contextlib.suppress(Refused, OSError):
        await change(chaos, leader)
    while chaos.is_changing_members:
        await asyncio.sleep(0.3)
        with contextlib.suppress(Refused, OSError):
            await learn_members(chaos)


async def learn_members(chaos):
    """Ask the leader whether the change is complete, and start a member that it waits for."""
    cluster = chaos.cluster
    committed = cluster.checks.committed
    listed = await cluster.request(chaos.leader(), "members", operation="list")
    members = {member["id"] for member in listed["members"]}
    for id in sorted(members - chaos.members):
        if not cluster[id].is_up:
            cluster[id].start()
    # Until a leader has committed in its own term, a change that it lacks may yet take effect. To wait
    # for its whole log would be too much: under load, there may always be entries in flight.
    seen = chaos.first_seen_in_term.setdefault(listed["last_term"], listed["last"])
    is_current = listed["last_term"] == listed["term"] and listed["commit"] >= max(seen, committed)
    if listed["settled"] and is_current and listed["leader"] == listed["id"]:
        cluster.reached["member added"] += len(members - chaos.members)
        cluster.reached["member removed"] += len(chaos.members - members)
        chaos.members = members
        chaos.voters = {member["id"] for member in listed["members"] if member["kind"] == "voter"}
        chaos.is_changing_members = False
        cluster.reached["lasting learner"] += members != chaos.voters
