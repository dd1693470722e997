"""Keeps an error in a report from ending the process. An error in a failure report, a status or a
log line costs only that report.

Only code that decides nothing belongs inside `reporting`. Any other error is a bug, and must end
the process.
"""

import sys
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from traceback import extract_tb

from ...actors.protocol.failure import describe_error
from ...actors.protocol.plain_text import one_line


def _print(sentence: str) -> None:
    print(sentence, file=sys.stderr, flush=True)


@contextmanager
def reporting(what: str, warn: Callable[[str], None] = _print) -> Generator[None]:
    """Run the block, which makes the report `what`. If it raises, warn of the loss and go on."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 (the values of an app may raise anything)
        with suppress(Exception):
            frame = extract_tb(error.__traceback__)[-1]
            warn(
                f"{what} was skipped after an error, and nothing else is affected: "
                f"{one_line(describe_error(error))} ({frame.filename}:{frame.lineno}). Please "
                "report this as a bug."
            )
