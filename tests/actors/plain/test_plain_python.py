"""Each tiny app in the tables of `tiny_apps/` does what it does in plain Python, or is refused."""

from pathlib import Path

import pytest
from plain_python.cases import Case, read_cases
from plain_python.comparison import AGREES, DIFFERS, REFUSED, compare

TABLES = sorted(Path(__file__).with_name("tiny_apps").glob("*.txt"))
CASES = [case for table in TABLES for case in read_cases(table)]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_an_app_does_what_plain_python_does_or_is_refused(case, tmp_path):
    verdict = compare(case, tmp_path)
    assert verdict.kind == (REFUSED if case.is_refused else AGREES), verdict.detail
    assert case.is_refused or not verdict.detail, "the case itself has a bug"
    if case.has_scratch:
        assert compare(case._replace(has_scratch=False), tmp_path).kind == REFUSED


@pytest.mark.parametrize("body", ["return __name__", "Wallet.at('a').owner = __name__"])
def test_a_different_reply_or_state_is_noticed(body, tmp_path):
    case = Case("each import has its own name", False, "", "", body, ["shop.step(1)"])
    assert compare(case, tmp_path).kind == DIFFERS
