"""The manual's recipe for bulk loads reads files as people save them, or names the line at fault."""

import re
import sys
from types import SimpleNamespace
from unittest import mock

import pytest
from paths import ROOT

GUIDE = (ROOT / "docs/guides/bulk-load.md").read_text()
RECIPE = re.search(r"## From a CSV file.*?```python\n(.*?)```", GUIDE, re.DOTALL)[1]
PLAIN = "id,email\n1,ann@example.com\n2,jörg@example.com\n"


@pytest.fixture
def loaded(tmp_path, monkeypatch):
    """Runs the recipe on a file with this content, and returns the rows that it would send."""

    def run(content):
        (tmp_path / "customers.csv").write_bytes(content)
        exec(RECIPE, {})  # noqa: S102
        return sent

    sent = []
    loader = SimpleNamespace(load=lambda client, name, rows: sent.extend(rows))
    monkeypatch.setitem(sys.modules, "loader", loader)
    monkeypatch.setattr("leftfold.BlockingClient.connect", mock.MagicMock())
    monkeypatch.chdir(tmp_path)
    return run


@pytest.mark.parametrize(
    "content",
    [
        PLAIN.encode("utf-8-sig"),
        PLAIN.replace(",", "\t").encode("utf-16"),
        PLAIN.replace(",", ";").replace("\n", ";;\r\n;;;\r\n").encode(),
        PLAIN.replace("id,email", 'Customers, by id\n\n"ID", E-Mail ').encode(),
        'email|note|id\rann@example.com|"a\rb"|1\rjörg@example.com||2'.encode(),
    ],
)
def test_each_form_gives_the_same_rows(loaded, content):
    assert loaded(content) == [(1, "ann@example.com"), (2, "jörg@example.com")]


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (PLAIN.encode("cp1252"), "line 3: .*change ENCODING"),
        (f"Title\n{PLAIN}\n1.2E+11,a@b".encode(), "line 6: the id '1.2E"),
        (f"{PLAIN}1,234,a@b".encode(), "line 4: it has more cells"),
        (f"{PLAIN}3".encode(), "line 4: '' is not an address"),
        (PLAIN.replace("ann", '"ann').encode(), "line 2: unexpected end"),
        (b"id,email,email\n", "no line names each"),
    ],
)
def test_an_error_names_its_line(loaded, content, error):
    with pytest.raises(SystemExit, match=error):
        loaded(content)
