"""The work that leftfold does for a call, and that the call's own code does not show.

Most of that work is in proportion to what the call touches. The exceptions are counted while the
call runs, so that the slow log can name them. The counts are not replicated, and reach no handler.
"""

from collections.abc import Sequence
from enum import IntEnum

MIB = 1 << 20
NAMED_COUNT_MIN = 10_000
"""The least count of objects or keys that is named. Fewer take about a millisecond."""
NAMED_POPS_MIN = 1_000


class Cost(IntEnum):
    """A kind of hidden work. The order is that of `enum cost` in stopwatch.h."""

    VISITED_OBJECTS = 0
    """The objects that a commit has visited in whole actors. The next two kinds say why."""
    NEW_CLASSES = 1
    DEEP_KEYS = 2
    COMPARED_BYTES = 3
    MOVED_KEYS = 4
    SLOW_POPS = 5


def causes_of(costs: Sequence[int]) -> list[str]:
    """Describe each kind of hidden work of which a call has done much. `costs` is indexed by `Cost`."""
    causes: list[str] = []
    if (count := costs[Cost.VISITED_OBJECTS]) >= NAMED_COUNT_MIN:
        causes.append(f"visiting all {count:,} objects of its actors ({_reason_for_visit(costs)})")
    if (count := costs[Cost.COMPARED_BYTES]) >= MIB:
        advice = "keep large ones in an actor of their own"
        causes.append(f"comparing {count // MIB:,} MiB of arrays with a copy ({advice})")
    if (count := costs[Cost.MOVED_KEYS]) >= NAMED_COUNT_MIN:
        advice = "keep the OrderedDict in the opposite order"
        causes.append(f"moving {count:,} keys for move_to_end(last=False) ({advice})")
    if (count := costs[Cost.SLOW_POPS]) >= NAMED_POPS_MIN:
        advice = "use a list or a deque as the worklist"
        causes.append(f"popping {count:,} members of a set that grows between pops ({advice})")
    return causes


def _reason_for_visit(costs: Sequence[int]) -> str:
    if costs[Cost.NEW_CLASSES]:
        return "it has assigned to __class__"
    if costs[Cost.DEEP_KEYS]:
        return "a key's hash reads inside another object, or equals that of another key"
    return "to check an object that it has moved or shared, or a key that it has changed"
