"""The machines and the links on which a seed of a campaign runs, when nothing is wrong with them."""

from itertools import combinations

from attrs import frozen

from .loop import MS, SECOND, US
from .network import CLIENTS

HOSTS = range(16)
"""CLIENTS, the founders, and the replicas that may join."""
SITES = 3
FARTHEST_NS = (0, 0, 0, 0, 2 * MS, 10 * MS, 70 * MS, 300 * MS)
"""The longest round trip between two sites: one machine, zones, regions or continents."""
BYTES_PER_S = (1_250_000, 12_500_000, 125_000_000)
SYNC_NS = (100 * US, 100 * US, MS, 5 * MS)
SLOW_SYNC_NS = 80 * MS


@frozen
class Hardware:
    jitter_ns: int
    links: dict
    """The round trip and the bandwidth, by pair of hosts at different sites."""
    sync_ns: dict
    child_step_ns: dict
    """These two are by replica."""

    @classmethod
    def draw(cls, rng):
        farthest_ns = rng.choice(FARTHEST_NS)
        sites = {host: rng.randrange(SITES) for host in HOSTS}
        links = {
            (first, second): (rng.randint(farthest_ns // 2, farthest_ns), rng.choice(BYTES_PER_S))
            for first, second in combinations(HOSTS, 2)
            if farthest_ns and sites[first] != sites[second]
        }
        replicas = [host for host in HOSTS if host != CLIENTS]
        sync_ns = {id: rng.choice(SYNC_NS) for id in replicas}
        if rng.random() < 0.25:
            sync_ns[rng.randint(1, 3)] = SLOW_SYNC_NS
        child_step_ns = {id: rng.choice((MS, 20 * MS, 200 * MS)) for id in replicas}
        return cls(rng.choice((100 * US, 500 * US, 5 * MS)), links, sync_ns, child_step_ns)

    def connect(self, network):
        network.delay_ns = self.jitter_ns
        for hosts, (round_trip_ns, bytes_per_s) in self.links.items():
            network.link(*hosts, round_trip_ns=round_trip_ns, bytes_per_s=bytes_per_s)

    def equip(self, replica):
        replica.disk.sync_ns = self.sync_ns[replica.id]
        replica.child_step_ns = self.child_step_ns[replica.id]

    @property
    def commit_ns(self):
        """The longest round trip and the longest sync. Each may take half as long again as usual."""
        distance_ns = max((round_trip_ns for round_trip_ns, _ in self.links.values()), default=0)
        return distance_ns + int(1.5 * (2 * self.jitter_ns + max(self.sync_ns.values())))

    def transfer_ns(self, size):
        """How long this many bytes take on the narrowest link."""
        return max((size * SECOND // rate for _, rate in self.links.values()), default=0)

    def allow_s(self, seconds):
        """A time limit that suits loopback, extended for this hardware."""
        commits_per_s = 5
        return seconds * (1 + commits_per_s * self.commit_ns / SECOND)
