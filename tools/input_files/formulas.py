"""Keeps a spreadsheet from running a string in a CSV file as a formula. It needs no DuckDB."""

import re

FORMULA = re.compile(r"[\t\r\n]|\s*[=+\-@\uff1d\uff0b\uff0d\uff20]")
"""Matches the start of a formula. That includes the full-width signs, which some spreadsheets take
for the ASCII ones."""
NEGATIVE_NUMBER = re.compile(r"-(([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?|Infinity|inf)")


def escape_formula(cell: str) -> str:
    """The string, with an apostrophe in front if it looks like a formula."""
    return f"'{cell}" if FORMULA.match(cell) and not NEGATIVE_NUMBER.fullmatch(cell) else cell


def unescape_formula(cell: str) -> str:
    """Undo `escape_formula`. This is exact, except for a string that had such an apostrophe of its
    own."""
    return cell[1:] if cell.startswith("'") and escape_formula(cell[1:]) == cell else cell
