"""The exit codes that all commands share, as docs/reference/errors.md lists them.

A command exits with 0 only if its result is exact and complete, or the user has asked for less.
"""

from ..runtime.errors import OperatorError

EXIT_OPERATOR = 1
"""Also if a result was shown, but may be wrong or lacks something."""
EXIT_USAGE = 2
EXIT_SEARCH_FAILED = 2
"""As in grep, since 1 means that a search has found nothing."""
EXIT_INTERRUPTED = 130


def require_whole_list(*, is_cut_short: bool, limit: int | None) -> None:
    """Call it after printing a list. Raises OperatorError if that ended at the default limit."""
    if is_cut_short and limit is None:
        raise OperatorError("The list is cut short: say with --limit how many you want.")


class SearchFailed(OperatorError):
    """An error that must not pass for a search without a match."""
