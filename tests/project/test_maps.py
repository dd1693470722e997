"""The maps for a newcomer match the code: the index of actors/machine/, and the paths through
the code in ARCHITECTURE.md."""

import ast
import re
from pathlib import Path

import pytest
from paths import ROOT
from test_readability import BRACED_FUNCTION

MACHINE = ROOT / "actors/machine"
INDEX = ast.get_docstring(ast.parse((MACHINE / "__init__.py").read_text()))
C_ENTRIES = dict(re.findall(r"^(\S+\.c)((?:.*\n?)(?:^ .*\n?)*)", INDEX, re.MULTILINE))
C_FILES = sorted(file.relative_to(MACHINE).as_posix() for file in MACHINE.rglob("*.c"))
PLACE = re.compile(r"(?:((?:`\w+`(?:, | and )?)+) in )?`?([\w/]+\.(?:py|c|h))\b")
"""A file, perhaps after names that it defines: "`f` and `g` in a/b.py"."""


def definitions(file: Path) -> dict[str, int]:
    """The lines of each class and function."""
    text = file.read_text()
    if file.suffix != ".py":
        return {each["name"]: each[0].count("\n") + 1 for each in BRACED_FUNCTION.finditer(text)}
    kinds = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef
    nodes = [node for node in ast.walk(ast.parse(text)) if isinstance(node, kinds)]
    return {node.name: node.end_lineno - node.lineno + 1 for node in nodes}


def lines_named(text: str, folders: tuple[Path, ...] = (ROOT,)) -> int:
    """How many lines of code the text refers to. Fails if a file or a definition is missing."""
    lines = 0
    for names, path in PLACE.findall(text):
        file = next((folder / path for folder in folders if (folder / path).is_file()), None)
        assert file, f"there is no {path}"
        defined = definitions(file) if names else {}
        for name in re.findall(r"\w+(?=`)", names):
            assert name in defined, f"{path} does not define {name}"
            lines += defined[name]
        lines += 0 if names else file.read_text().count("\n")
    return lines


def section(title: str) -> str:
    page = (ROOT / "ARCHITECTURE.md").read_text()
    return page.partition(f"\n## {title}\n")[2].partition("\n## ")[0]


def test_the_index_of_the_machine_lists_every_file_and_folder():
    files = {file.name for file in MACHINE.iterdir() if file.suffix in (".py", ".h")}
    folders = {f"{file.parent.name}/" for file in MACHINE.glob("*/__init__.py")}
    listed = {*re.findall(r"^\S+(?:\.py|/) ", INDEX, re.MULTILINE), *re.findall(r"\w+\.h\b", INDEX)}

    assert {name.strip() for name in listed} == (files | folders) - {"__init__.py"}
    assert sorted(C_ENTRIES) == C_FILES


@pytest.mark.parametrize("name", C_ENTRIES)
def test_each_c_file_of_the_machine_names_its_python_and_its_test(name):
    entry = C_ENTRIES[name]
    is_fast_path = INDEX.index(entry) < INDEX.index("\nOnly in C\n")

    assert re.search(r"\btest_\w+\.py$", entry.rstrip())
    assert bool(re.search(r"^ +repeats .*\.py", entry, re.MULTILINE)) == is_fast_path
    assert lines_named(entry, (MACHINE, ROOT / "tests/actors/machine", ROOT))


def test_the_first_reading_has_about_two_thousand_lines():
    steps = re.findall(r"^\d+\. .*", section("Reading the core"), re.MULTILINE)

    assert 1_700 <= lines_named("\n".join(steps)) <= 2_300


@pytest.mark.parametrize(
    "subject", ["a command", "a timer", "a web request", "an undeclared object", "a release"]
)
def test_each_path_through_the_code_names_functions_that_exist(subject):
    assert lines_named(section(f"The life of {subject}"))
