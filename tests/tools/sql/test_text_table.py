"""The table of `leftfold sql`: aligned, escaped, and complete in any width."""

import io

import pytest
from rich.console import Console

from leftfold.tools.sql import Column
from leftfold.tools.sql.text_table import table_lines

COLUMNS = [Column("name", "VARCHAR", False), Column("cents", "BIGINT", True)]


def lines(*rows, width=80, color_system=None):
    console = Console(file=io.StringIO(), width=width, color_system=color_system)
    return list(table_lines(COLUMNS, rows, console))


def test_cells_are_aligned_by_their_width_on_the_screen():
    assert lines(("日本語", "5"), ("a\nb", None), ("\x1b{}", "100"), ("", "1")) == [
        "name    cents",
        "日本語      5",
        "a        NULL",
        "b",
        "\\x1b{}    100",
        "            1",
    ]


def test_an_empty_result_has_its_header():
    assert lines() == ["name  cents"]


def test_only_the_widest_column_is_wrapped():
    assert lines(("abcdefghij", "12345"), width=13) == ["name    cents", "abcdef  12345", "ghij"]


@pytest.mark.parametrize("width", [1, 9, 20])
def test_nothing_is_cut_off(width):
    text = "".join(lines(("日" * 30, "7" * 30), width=width))

    assert text.count("日") == text.count("7") == 30


def test_a_terminal_tells_null_from_the_word():
    assert lines(("NULL", None), color_system="standard")[1] == "NULL   \x1b[2mNULL\x1b[0m"
