"""Whole clusters in one thread, from a seed: production's consensus, journal, logic and asyncio client
on a simulated clock, network and disk. A seed repeats exactly.

A scenario scripts the faults. The invariants of checks.py hold throughout, and a failure comes with a
timeline:

    with Cluster("plain_bank:app", size=3, seed=1, snapshot_log_bytes=4096) as cluster:
        cluster.ask("alice", Account.deposit(5))
        leader = cluster.leader()
        cluster.partition(leader)
        cluster.leader(other_than=leader)
        leader.cut_power()
        cluster.heal()
        leader.start()
        cluster.converge()
        assert cluster.query("alice", Account.balance()) == 5

A campaign draws them instead: `PYTHONPATH=tests/support python -m simulated_cluster --seeds 0-99`.

cluster.py     what a scenario does: time, clients, the network, the operator's requests
replica.py     one replica and its faults; stands in for the supervisor
processes.py   consensus, journal and logic as steps, with their threads and forks
costs.py       the time that an app's code takes
crowd.py       buyers who do not wait for each other
shop.py        an app behind a real web server, with its pages and HTTP clients
rings.py       delays what a busy process writes
gateway.py     stands in for the gateway
builds.py      an app's successive builds
services.py    workers and exporters
loop.py        the clock, and the queue of events, which is also an asyncio loop
network.py     connections, distances, bandwidth and partitions
regions.py     clusters whose replicas are far apart
disk.py        lost and torn writes, and a full disk
memory.py      how full a replica's memory is
bad_blocks.py  sectors and blocks that go bad after their sync
checks.py      the invariants
time_rules.py  the rules of time, which a campaign checks too
interpreter.py what it takes to run many replicas in one interpreter
campaign.py    one seed of a campaign, and the rare paths that campaigns must reach
hardware.py    the links and disks that a seed draws
faults.py      the faults and operations that a campaign draws from
weather.py     storms of those, and calms in between
promises.py    what must hold in a calm, under load
trials/        the apps that a campaign runs
workload.py    the smallest of them, which scenarios use too, and the checks of what its clients saw
clockwork.py   schedules, chains, deadlines and bursts to add to that app, and what each must yield
deployment.py  commands, rollouts and restores that last through any weather
backups.py     backups of a simulated replica
planted.py     bugs that a campaign must find
"""

from .builds import build_of
from .checks import Violation
from .cluster import LIMITS, Cluster, Refused
from .loop import MS, SECOND
from .network import CLIENTS
from .workload import loaded, tallies

__all__ = [
    "CLIENTS",
    "LIMITS",
    "MS",
    "SECOND",
    "Cluster",
    "Refused",
    "Violation",
    "build_of",
    "loaded",
    "tallies",
]
