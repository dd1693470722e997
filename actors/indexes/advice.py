"""What to do about a lookup that examines too many actors. The text can reach a reply."""

from collections.abc import Iterable

from ..protocol import wordings
from ..protocol.rules import Rules
from .criteria import CONTAINS, Search
from .indexes import KEY, DeclaredIndex


def advice_for(
    search: Search, declared: Iterable[DeclaredIndex], scan_max: int, rules: Rules
) -> str:
    """Return advice that names the index with which a page of this search examines only the actors
    on that page."""
    collections = [test.field for test in search.conditions if test.operator == CONTAINS]
    left_out = KEY, *collections[1:]  # An index takes only one collection.
    tests = [test for test in search.conditions if test.field not in left_out]
    equal = [test.field for test in tests if test.choices is not None]
    ranged = [test.field for test in tests if test.field not in equal][:1]
    sorted_by = search.order.fields or ranged
    names = (*dict.fromkeys(name for name in equal if name not in sorted_by), *sorted_by)
    steps = list[str]()
    if not any(one.names == names and (one.is_ordered or not sorted_by) for one in declared):
        listed = ", ".join(f'"{name}"' for name in names or [KEY])
        steps.append(f"declare Index({listed}) in the class's `indexes`")
    if ranged and not search.order.fields:
        steps.append(f'order by "{ranged[0]}"')
    if search.limit is None:
        steps.append("page with `find(limit=..., after=...)` or use context.for_each")
    elif search.limit > (most := scan_max // 2):
        steps.append(
            f"lower `limit` to {most:,} or less and continue with `after`, or use context.for_each"
        )
    return ", and ".join(steps) or wordings.NARROW_THE_SEARCH.text(rules)
