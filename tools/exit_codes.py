"""The exit codes that all commands share, as docs/reference/errors.md lists them.

A command exits with 0 only if its result is exact and complete, or the user has asked for less.
"""

from ..runtime.errors import OperatorError

EXIT_OPERATOR = 1
"""The exit code of a failure that an operator must fix. It is also used if a result was shown, but
may be wrong or incomplete."""
EXIT_USAGE = 2
EXIT_SEARCH_FAILED = 2
"""The exit code of a search that has failed. As in grep, it is 2, since 1 means that a search has
found nothing."""
EXIT_INTERRUPTED = 130


def require_whole_list(*, is_cut_short: bool, limit: int | None) -> None:
    """Raise OperatorError if a list that was just printed was cut short by the default limit.
    `limit` is the user's own --limit, or None.
    """
    if is_cut_short and limit is None:
        raise OperatorError("The list is cut short: say with --limit how many you want.")


class SearchFailed(OperatorError):
    """An error during a search. It has its own exit code, so that a script cannot mistake it for a
    search without a match.
    """
