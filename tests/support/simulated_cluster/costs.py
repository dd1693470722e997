"""The simulated time that an app's code takes. It is drawn, never measured, so that a seed repeats.

An app imports these functions, and calls them in its handlers, upcasters and migrations. They do
nothing outside a simulated replica's logic, so the same app also runs in `Folded`.
"""

from hashlib import blake2b

from attrs import frozen

from . import interpreter


def spend(duration_ns):
    """Take exactly this long."""
    if (logic := _running_logic()) is not None:
        logic.spend(duration_ns)


def work(method, key):
    """Take as long as `cluster.costs` says for this method of this actor."""
    if (logic := _running_logic()) is not None:
        spend(logic.replica.cluster.costs.of(method, key))


def _running_logic():
    """The reports of changed access describe every attribute that a guard names. As an attribute,
    this would lead them through the whole simulated cluster."""
    return vars(interpreter)["logic"]


@frozen
class Costs:
    """Each method has its usual cost, and some actors take `slow_factor` times as long for it."""

    seed: int = 0
    usual_ns: int = 0
    """The usual cost of the most expensive method. The cheapest takes a tenth of that."""
    slow_share: float = 0
    """The share of the actors that are slow."""
    slow_factor: int = 100
    neighbors: int = 1
    """How many consecutive integer keys are slow together, as the accounts of one age might be."""

    def of(self, method, key):
        cost_ns = int(self.usual_ns * (0.1 + 0.9 * self._draw(method)))
        if isinstance(key, int):
            key //= self.neighbors
        if self._draw((method, key)) < self.slow_share:
            return self.slow_factor * cost_ns
        return cost_ns

    def _draw(self, subject):
        """A number from 0 to 1 that depends only on the seed and the subject."""
        digest = blake2b(repr((self.seed, subject)).encode(), digest_size=4).digest()
        return int.from_bytes(digest) / 2**32
