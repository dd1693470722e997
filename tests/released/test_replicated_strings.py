"""No string that is replicated state gets reworded by accident.

Replies and quarantine records are compared between replicas and between replays, byte for byte. So
their wording and the exception names in them change only under a new rule
(actors/protocol/rules.py), and the old wording stays in the code for older logs.

replicated_strings.txt lists the released ones. Each must occur somewhere in actors/; strings that
it does not list may change. For a new release, print the candidates and add those that a reply
or the state can hold:

    python tests/released/test_replicated_strings.py actors/machine/answers.py
"""

import ast
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from attrs import fields

from leftfold import Context

HERE = Path(__file__).parent
C_COMMENT_OR_STRING = re.compile(
    r'/\*.*?\*/|//[^\n]*|\'\\?.\'|((?:"(?:[^"\\\n]|\\.)*"\s*)+)', re.DOTALL
)


def strings_in(file: Path) -> Iterator[str]:
    """The string literals of a Python or C file, and `class NAME` for each class."""
    if file.name == "wordings.py":  # Its templates lose the names of their fields, like f-strings.
        yield from (
            re.sub(r"{\w+", "{", text) for text in _python_strings(ast.parse(file.read_text()))
        )
    elif file.suffix == ".py":
        yield from _python_strings(ast.parse(file.read_text()))
    else:
        for literals in filter(None, C_COMMENT_OR_STRING.findall(file.read_text())):
            yield "".join(re.findall(r'"((?:[^"\\]|\\.)*)"', literals))


def _python_strings(node: ast.AST) -> Iterator[str]:
    """Docstrings are skipped. The fields of an f-string lose their expressions: `{}`, `{!r}`."""
    children = ast.iter_child_nodes(node)
    match node:
        case ast.Expr(value=ast.Constant()):
            return
        case ast.ClassDef(name=name):
            yield f"class {name}"
        case ast.Constant(value=str() | bytes()) | ast.JoinedStr():
            yield _template(node)
            children = [part.value for part in children if isinstance(part, ast.FormattedValue)]
    for child in children:
        yield from _python_strings(child)


def _template(node: ast.AST) -> str:
    if isinstance(node, ast.JoinedStr):
        return "".join(map(_template, node.values))
    if isinstance(node, ast.FormattedValue):
        conversion = f"!{chr(node.conversion)}" if node.conversion > 0 else ""
        spec = f":{_template(node.format_spec)}" if node.format_spec else ""
        return f"{{{conversion}{spec}}}"
    return node.value if isinstance(node.value, str) else node.value.decode("latin-1")


@pytest.mark.campaign
def test_every_released_string_is_still_there() -> None:
    lines = (HERE / "replicated_strings.txt").read_text().splitlines()
    released = [json.loads(line) for line in lines if line and not line.startswith("#")]
    files = [
        path for path in (HERE / "../../actors").rglob("*") if path.suffix in (".py", ".c", ".h")
    ]
    present = {string for file in files for string in strings_in(file)}

    assert len(released) > 200
    assert [string for string in released if string not in present] == [], __doc__


def test_only_string_literals_and_class_names_are_extracted(tmp_path: Path) -> None:
    (python := tmp_path / "a.py").write_text(
        '"""doc"""\nclass Late(Exception): ...  # "comment"\n'
        'x = f"{name!r} has " f"{size:,} {unit or \'bytes\'}", b"no room"\n'
    )
    (c := tmp_path / "a.c").write_text('/* "comment" */ f(\'"\', "no "\n  "room"); // "comment"\n')

    assert [*strings_in(python)] == ["class Late", "{!r} has {:,} {}", "bytes", "no room"]
    assert [*strings_in(c)] == ["no room"]


def test_the_repr_of_a_context_is_unchanged() -> None:
    """A handler may put `repr(context)` into an error, so new fields need `repr=False`."""
    assert " ".join(field.name for field in fields(Context) if field.repr) == (
        "_app _state _limits _seed _position time_ns _index _actor _key _depth _mode _outputs _rng "
        "_rng_position"
    )


if __name__ == "__main__":
    for name in sys.argv[1:]:
        print(*map(json.dumps, dict.fromkeys(strings_in(Path(name)))), sep="\n")
