"""What tests import: `from leftfold.testing import Folded, Scenario, simulate`."""

from leftfold.actors.checks.notices.app_warnings import AppWarning, ReleaseWarning
from leftfold.actors.errors import StrictViolation
from leftfold.actors.invariants import BrokenInvariant
from leftfold.actors.limits import Limits
from leftfold.actors.simulation.scenario import Scenario
from leftfold.actors.testing import CommandFailed, Folded, UpgradeRefused, carry
from leftfold.runtime.builds.other_release import import_release
from leftfold.runtime.client.folded_client import FoldedClient
from leftfold.runtime.fix.testing import FixMember
from leftfold.tools.simulation.replayers import Nondeterminism, check_determinism
from leftfold.tools.simulation.simulate import Simulation, SimulationFailed, simulate

__all__ = [
    "AppWarning",
    "BrokenInvariant",
    "CommandFailed",
    "FixMember",
    "Folded",
    "FoldedClient",
    "Limits",
    "Nondeterminism",
    "ReleaseWarning",
    "Scenario",
    "Simulation",
    "SimulationFailed",
    "StrictViolation",
    "UpgradeRefused",
    "carry",
    "check_determinism",
    "import_release",
    "simulate",
]
