"""What a user is told about an app that cannot be imported."""

import sys

import pytest

from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError

UNTYPED = """\
from leftfold import Actor

class Shelf(Actor[str]):
    books: object
"""


@pytest.mark.parametrize("folder", ["shop", "leftfold"])
def test_a_broken_rule_is_reported_at_the_line_of_the_app(tmp_path, monkeypatch, folder):
    monkeypatch.setattr(sys, "path", list(sys.path))
    source = tmp_path / folder / "shelves.py"
    source.parent.mkdir()
    source.write_text(UNTYPED)

    with pytest.raises(OperatorError, match="books: object is refused") as refused:
        load_app("shelves:app", source.parent)

    assert f"({source}:3)" in str(refused.value)
