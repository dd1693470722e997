"""Consoles that are as wide as the terminal or, in a pipe or a file, as wide as the text.

Wrapping lines at a guessed width would break grep and awk. Text is shown literally: brackets are
not rich's markup, and no control characters reach the terminal, since much of the text is untrusted
(actors/protocol/plain_text.py).
"""

import sys
from typing import Any

from rich.console import Console
from rich.text import Text

from ...actors.protocol.plain_text import several_lines

COLUMNS_WITHOUT_TERMINAL = 10_000


class PlainConsole(Console):
    """A rich console that is safe for untrusted text."""

    def __init__(self, **options: Any) -> None:
        plain: dict[str, Any] = {"highlight": False, "markup": False, "emoji": False}
        super().__init__(**plain | options)

    def render_str(self, text: str, **options: Any) -> Text:
        """Escape everything that is printed, including table cells."""
        return super().render_str(several_lines(text), **options)


def stdout_console(**options: Any) -> PlainConsole:
    """Return a console for the current stdout. `options` go to rich's Console."""
    columns = None if sys.stdout.isatty() else COLUMNS_WITHOUT_TERMINAL
    return PlainConsole(width=columns, **options)
