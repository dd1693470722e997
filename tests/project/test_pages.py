"""The pages of the manual are well formed, and what they name exists. test_examples.py runs their
examples."""

import re
from pathlib import Path

import pytest
from documentation.manual import BLOCK, PAGES, readme_file
from paths import ROOT

from leftfold.tools.cli import COMMANDS


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_tables_have_headers_and_cells_of_at_most_two_sentences(page: Path) -> None:
    prose = re.sub(r"`[^`\n]+`", "Code", BLOCK.sub("", page.read_text()))
    for table in re.findall(r"(?:^\|.*\n)+", prose, re.MULTILINE):
        header, rule, *rows = table.splitlines()
        assert re.search(r"\w", header) and re.fullmatch(r"[|:\- ]+", rule), header
        for cell in "".join(rows).split("|"):
            assert len(re.findall(r"[.?!] +[\w\[*]", cell)) < 2, cell


def test_the_bank_of_the_readme_has_twenty_lines_or_fewer() -> None:
    bank = readme_file("bank.py")

    assert len([line for line in bank.splitlines()[1:] if line.strip()]) <= 20


def test_the_description_for_indexes_has_the_bank_and_no_relative_link() -> None:
    description = (ROOT / "DESCRIPTION.md").read_text()

    assert readme_file("bank.py") in description
    assert re.findall(r"\]\((?!https://).*?\)", description) == []


def test_every_command_is_on_some_page() -> None:
    text = "".join(page.read_text() for page in PAGES if page.name != "cli.md")

    assert [name for name, _ in COMMANDS if f"leftfold {name}" not in text] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_what_a_page_names_is_there(page: Path) -> None:
    text = page.read_text()
    makefile = (ROOT / "Makefile").read_text()
    targets = set(re.findall(r"\bmake (?:VENV=\S+ )?([a-z]+)\b(?=`|\s+#|$)", text, re.MULTILINE))
    paths = {path for path in re.findall(r"`([\w.]+/[\w./]+)`", text) if "/x." not in path}

    for target in targets:
        assert re.search(rf"^{target}:", makefile, re.MULTILINE), f"make {target}"
    for path in paths:
        assert (ROOT / path).exists(), path
    for link, _, heading in re.findall(r"\]\(([^)#:]*)(#([^)]*))?\)", text):
        linked = page.parent / link if link else page
        assert linked.exists(), link
        titles = re.findall(r"^#+ (.*)$", linked.read_text(), re.MULTILINE) if heading else []
        slugs = [re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles]
        assert not heading or heading in slugs, f"{link}#{heading}"
