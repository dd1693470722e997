"""What a campaign needs from an app."""

from attrs import evolve

from leftfold.runtime.replica.config import MIB, TransportLimits

from ..costs import Costs
from ..faults import OPERATIONS, upgrade
from ..loop import US
from ..promises import Backlog

REAL_LIMITS = evolve(TransportLimits(), persist_bytes=4 * MIB, segment_bytes=8 * MIB)
"""The rings that decide the windows have their real size. The files are smaller, to save time."""


class Trial:
    """A subclass draws its app in the constructor, and sets `build` to the first release."""

    operations = tuple(operation for operation in OPERATIONS if operation is not upgrade)
    """What an operator may do during a storm, besides the trial's own steps."""
    never_said = ("was ignored", "differ", "has stopped preparing")
    """No replica may report anything with these words."""

    def __init__(self, rng):
        self.rng = rng
        self.build = None
        self.settings = {"limits": REAL_LIMITS}
        """Arguments of `Cluster`."""
        self.backlog = Backlog()
        self.costs = Costs(
            seed=rng.getrandbits(32),
            usual_ns=rng.choice((2 * US, 20 * US, 200 * US)),
            slow_share=rng.choice((0, 0.1, 0.3)),
        )

    def run(self, cluster, weather):
        """Use the app, and end in a calm. Raises for a finding. What it returns becomes part of the
        seed's fingerprint."""
        raise NotImplementedError
