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


class SearchFailed(OperatorError):
    """An error that must not pass for a search without a match."""
