"""The consoles for people: as wide as the terminal or, in a pipe or a file, as wide as the text.

Lines that are broken at a guessed width would be lost for grep and awk. Text is shown as it is: no
brackets are taken for rich's markup, and no control characters reach the terminal, since many texts
hold what a stranger chose (actors/protocol/plain_text.py).
"""

import sys
from typing import Any

from rich.console import Console
from rich.text import Text

from ...actors.protocol.plain_text import several_lines

COLUMNS_WITHOUT_TERMINAL = 10_000


class PlainConsole(Console):
    """rich's console, for texts that others chose."""

    def __init__(self, **options: Any) -> None:
        plain: dict[str, Any] = {"highlight": False, "markup": False, "emoji": False}
        super().__init__(**plain | options)

    def render_str(self, text: str, **options: Any) -> Text:
        """What is printed, and what is in the cells of tables."""
        return super().render_str(several_lines(text), **options)


def stdout_console(**options: Any) -> PlainConsole:
    """A console for the current stdout; `options` are those of rich's Console."""
    columns = None if sys.stdout.isatty() else COLUMNS_WITHOUT_TERMINAL
    return PlainConsole(width=columns, **options)
