"""The units in which a preparation (preparation.py) measures its work of converting actors.

A *slice* is the work between two log entries, and a *step* is the work between two looks at the
clock. Both are measured in actors. An actor with many fields and items counts as several.
"""

VALUES_PER_ACTOR = 16
HUGE_VALUES = 50_000
"""An actor with this many fields and items would take several slices' time to copy."""
STEP_MIN, STEP_MAX = 64, 256
"""The least and the most actors in a step. A step has a fixed overhead, so even a slice that is
short of time takes the least number."""
UPCAST_STEP_MIN, UPCAST_STEP_MAX = 1, 8
"""The least and the most actors in a step that runs upcasters or hooks, which may be far slower for
some actors than for others."""
EARLY_STEP_COST = 32
"""What a step of an early copy counts as (undeclared/converting/early_copy.py)."""


def cost_of(values: int) -> int:
    """Return how many actors one actor with this many fields and items counts as."""
    return 1 + values // VALUES_PER_ACTOR
