"""Source files and functions stay short, and classes keep out of each other's private names.

Only lines of code count towards a file's size, so comments, docstrings and blank lines are free.

readability_exceptions.toml lists the older code that breaks these rules. The lists only shrink:
split new code instead of adding it, and remove an entry once its code follows the rule.
"""

import ast
import re
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FILE_LINES_MAX = 600
FUNCTION_LINES_MAX = 70

BRACED_FUNCTION = re.compile(
    r"""
    ^(?P<indent>[ ]*) [\w *\#]*?
    \b(?!(?:if|for|while|switch)\b) (?P<name>\w+) \( [^;()]* (?:\([^;()]*\)[^;()]*)* \) \s* \{\n
    (?:.*\n)*?
    (?P=indent) \}
    """,
    re.MULTILINE | re.VERBOSE,
)
"""A function or a method in C or JavaScript, up to the closing brace at its own indentation."""
BRACED_COMMENT = re.compile(r"^ *(?://.*|/\*(?s:.*?)\*/)", re.MULTILINE)
"""A comment that begins a line of C or JavaScript."""


def source_files():
    for folder in ("actors", "raft", "runtime", "shm", "tools"):
        for file in (ROOT / folder).rglob("*"):
            path = file.relative_to(ROOT).as_posix()
            if file.suffix in (".py", ".c", ".h", ".js") and not path.startswith("tools/typing/"):
                yield path, file.read_text()


def function_lengths(path, text):
    """Each function's name and lines. In Python, the signature and the docstring do not count, since
    those of a command are its help."""
    if not path.endswith(".py"):
        for match in BRACED_FUNCTION.finditer(text):
            yield match["name"], match[0].count("\n") + 1
        return
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            body = node.body[1:] if ast.get_docstring(node) else node.body
            if body:
                yield node.name, node.end_lineno - body[0].lineno + 1


def code_lines(path, text):
    """The number of lines that are not blank, a comment or a docstring."""
    if not path.endswith(".py"):
        return sum(bool(line.strip()) for line in BRACED_COMMENT.sub("", text).split("\n"))
    lines = dict(enumerate(text.split("\n"), start=1))
    for node in ast.walk(ast.parse(text)):
        match node:
            case ast.Expr(ast.Constant(str())):
                lines |= dict.fromkeys(range(node.lineno, node.end_lineno + 1), "")
    return sum(line.strip()[:1] not in ("", "#") for line in lines.values())


def long_files():
    candidates = [
        (path, text) for path, text in source_files() if text.count("\n") > FILE_LINES_MAX
    ]
    return {path for path, text in candidates if code_lines(path, text) > FILE_LINES_MAX}


def long_functions():
    return {
        f"{path}: {name}"
        for path, text in source_files()
        for name, lines in function_lengths(path, text)
        if lines > FUNCTION_LINES_MAX
    }


def files_without_the_check_of_private_names():
    switched_off = re.compile(r"reportPrivateUsage\s*=\s*(false|none)")
    return {path for path, text in source_files() if switched_off.search(text)}


@pytest.mark.parametrize(
    "offenders", [long_files, long_functions, files_without_the_check_of_private_names]
)
def test_only_the_listed_code_breaks_a_rule(offenders):
    exceptions = tomllib.loads(Path(__file__).with_name("readability_exceptions.toml").read_text())
    listed = set(exceptions[offenders.__name__])
    found = offenders()
    assert sorted(found - listed) == [], "restructure this code"
    assert sorted(listed - found) == [], "remove these from the exceptions"


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("a.py", 'def f(\n    x,\n):\n    """Help."""\n' + "    x += 1\n" * 5),
        ("a.c", "static int *f(int x,\n              int y)\n{\n    return x;\n}\n"),
        ("a.js", "class A {\n  async f({ x } = {}) {\n    if (x) {\n      g();\n    }\n  }\n}\n"),
    ],
)
def test_functions_are_measured_in_each_language(path, text):
    assert dict(function_lengths(path, text)) == {"f": 5}


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("a.py", '"""Why.\n\nMore."""\n\n# Why.\nA = 1  # Why.\n"""What."""\nB = """\ntext"""\n'),
        ("a.c", "/* Why.\n * More. */\n#include <a.h>\n\nint a; /* Why. */\n/* Why. */ int b;\n"),
        ("a.js", '// Why.\nlet a = "/*";\n\n  /** What. */\nlet b;\nlet c = "*/";\n'),
    ],
)
def test_comments_do_not_count_towards_the_size_of_a_file(path, text):
    assert code_lines(path, text) == 3
