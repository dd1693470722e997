"""How a preparation measures its work.

A *slice* is what it does between two entries, and a *step* what it does between two looks at the clock.
Both are measured in actors, of which a wide one counts as several.
"""

VALUES_PER_ACTOR = 16
HUGE_VALUES = 50_000
"""An actor with this many fields and items would take several slices' time to copy."""
STEP_MIN, STEP_MAX = 64, 256
"""The bounds of a step, in actors. A step has a fixed overhead, which must stay a small part of it
even if slices are short of time."""
UPCAST_STEP_MIN, UPCAST_STEP_MAX = 1, 8
"""The bounds if the app's code runs, which may be far slower for some actors than for others."""
EARLY_STEP_COST = 32
"""What a step of an early copy counts as (undeclared/converting/early_copy.py)."""


def cost_of(values: int) -> int:
    """What an actor with this many fields and items counts as."""
    return 1 + values // VALUES_PER_ACTOR
