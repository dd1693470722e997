"""The hash of an app's code changes when its behavior can change, and only then."""

import ast
import py_compile
from pathlib import Path

import pytest
from imported_modules import imports_undone
from samples.app_sources import LOOSE, PACKAGE, write

from leftfold.actors import App, ledger
from leftfold.runtime.builds import code_hash
from leftfold.runtime.builds.code_hash import AppModule, Code, ImportRoot
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.errors import OperatorError

SHOP = {
    "bank.py": '''"""A bank."""
from decimal import Decimal

from leftfold.actors import App, Command, Context, actor, handler, message

from shop.fees import fee
from shop.rates import rate

@message(id=1)
class Deposit(Command[None]):
    cents: int

@actor(id=1, key=str)
class Account:
    """Of one customer."""
    cents: int = 0

    @handler
    def deposit(self, command: Deposit, context: Context) -> None:
        import late
        if command.cents > late.LEAST:
            self.cents += fee(command.cents) * rate("a" "b") + Decimal(1)

app = App(actors=[Account])
''',
    "shop/fees.py": "def fee(cents):\n    return cents + 1\n\ndef rate(name):\n    return 1\n",
    "shop/rates.py": "from .fees import rate as plain\n\ndef fee(cents):\n    return 2\n\nrate = plain\n",
    "late.py": "LEAST = 5\n",
    "unused.py": "import bank\n",
}
BANK = SHOP["bank.py"]


def hash_in(directory: Path, name: str = "bank") -> str:
    """The hash of the app in a directory, as a new process would compute it."""
    with imports_undone():
        return code_hash.code_hash(load_app(f"{name}:app", directory), name)


def moved(files: dict[str, str]) -> dict[str, str]:
    """Return the same app with its files moved and renamed, and its imports updated."""
    names = {
        "shop/fees.py": "money/costs.py",
        "shop/rates.py": "money/a_rates.py",
        "late.py": "money/late.py",
    }
    replacements = {
        "from shop.fees import fee\nfrom shop.rates import rate\n": "from money.a_rates import rate\nfrom money.costs import fee\n",
        "import late\n": "from money import late\n",
        "from .fees": "from money.costs",
    }
    result = {"money/__init__.py": '"""Nothing that acts."""\n'}
    for name, source in files.items():
        for old, new in replacements.items():
            source = source.replace(old, new)
        result[names.get(name, name)] = source
    return result


SAME = {
    "moved": moved(SHOP),
    "comments": {name: f"# One.\n{text}\n# Two.\n" for name, text in SHOP.items()},
    "docstrings": SHOP
    | {
        "bank.py": BANK.replace('"""A bank."""', "pass").replace("Of one", "Of another"),
        "late.py": 'LEAST = 5\n"""The least."""\n',
    },
    "formatting": SHOP
    | {
        "bank.py": BANK.replace('"a" "b"', "('ab')").replace(
            "(Command[None])", "( Command[ None ], )"
        )
    },
    "imports in another order": SHOP
    | {
        "bank.py": BANK.replace("App, Command, Context", "Context, Command, App").replace(
            "from shop.fees import fee\nfrom shop.rates import rate",
            "from shop.rates import rate\nfrom shop.fees import fee",
        )
    },
    "another import of leftfold": SHOP
    | {"bank.py": BANK.replace("from leftfold.actors import", "from leftfold import")},
    "a file that nothing needs": SHOP | {"unused.py": "", "shop/new.py": "import bank\n"},
}
OTHER = {
    "a handler": SHOP | {"bank.py": BANK.replace("> late", ">= late")},
    "a field's default": SHOP | {"bank.py": BANK.replace("cents: int = 0", "cents: int = 1")},
    "what a handler imports": SHOP | {"late.py": "LEAST = 6\n"},
    "what an import imports": SHOP | {"shop/fees.py": SHOP["shop/fees.py"].replace("+ 1", "+ 2")},
    "the same names of other modules": SHOP
    | {
        "bank.py": BANK.replace(
            "from shop.fees import fee\nfrom shop.rates import rate",
            "from shop.fees import rate\nfrom shop.rates import fee",
        )
    },
    "a package that does something": SHOP
    | {"shop/__init__.py": "import decimal\ndecimal.getcontext().prec = 5\n"},
    "import * after the others": SHOP
    | {
        "bank.py": BANK.replace(
            "from shop.fees import fee\nfrom shop.rates import rate",
            "from shop.fees import fee, rate\nfrom shop.rates import *",
        )
    },
    "import * before the others": SHOP
    | {
        "bank.py": BANK.replace(
            "from shop.fees import fee\nfrom shop.rates import rate",
            "from shop.rates import *\nfrom shop.fees import fee, rate",
        )
    },
    "another library": SHOP | {"bank.py": BANK.replace("from decimal", "from _pydecimal")},
}


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("change", SAME)
def test_equivalent_code_has_the_same_hash(change: str, tmp_path: Path) -> None:
    assert hash_in(write(tmp_path / "a", SHOP)) == hash_in(write(tmp_path / "b", SAME[change]))


@pytest.mark.long
def test_each_change_in_behavior_gives_a_different_hash(tmp_path: Path) -> None:
    hashes = {change: hash_in(write(tmp_path / change, files)) for change, files in OTHER.items()}
    hashes["none"] = hash_in(write(tmp_path / "a", SHOP))

    assert len(set(hashes.values())) == len(hashes), hashes


@pytest.mark.long
def test_a_module_imported_by_a_computed_name_is_hashed(tmp_path: Path) -> None:
    computed = "import importlib\nimportlib.import_module('un' + 'used')\n"
    files = SHOP | {"bank.py": computed + BANK, "unused.py": "A = 1\n"}
    assert hash_in(write(tmp_path / "a", files)) != hash_in(
        write(tmp_path / "b", files | {"unused.py": "A = 2\n"})
    )


@pytest.mark.parametrize(
    ("files", "name", "own"), [(LOOSE, "bank", "bank.py"), (PACKAGE, "shop.bank", "shop/fees.py")]
)
def test_only_the_own_package_of_an_installed_app_is_hashed(
    files: dict[str, str], name: str, own: str, tmp_path: Path
) -> None:
    site = write(tmp_path / "lib" / "site-packages", files)
    before = hash_in(site, name)
    (site / "late_lib.py").write_text("changed = 1\n")
    assert hash_in(site, name) == before
    (site / own).write_text(f"{files[own]}changed = 1\n")
    assert hash_in(site, name) != before


def test_the_classes_that_the_app_lists_are_hashed() -> None:
    other = App(actors=[ledger.Account], name="other")

    assert code_hash.code_hash(ledger.app) != code_hash.code_hash(other)


def test_code_without_a_source_requires_an_explicit_build(tmp_path: Path) -> None:
    write(tmp_path, SHOP)
    py_compile.compile(str(tmp_path / "bank.py"), cfile=str(tmp_path / "bank.pyc"))
    (tmp_path / "bank.py").unlink()

    with pytest.raises(OperatorError, match=r"Module bank has no source .* name the build with"):
        hash_in(tmp_path)


def test_too_much_code_requires_an_explicit_build(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(code_hash, "SOURCES_MAX", 3)

    with pytest.raises(OperatorError, match=r"more than 3 files, .*late.py among them: .* a build"):
        hash_in(write(tmp_path, SHOP))


SYNTAX = r'''
from .. import *
import os.path, sys as system
from . import sibling
"""No docstring, and nothing either."""
A, *b = 0x10, 1.5e3, 2j, b"\x00", "é\u2028", ..., None, True, -1
async def f(a, /, b: int = 1, *c, d=2, **e) -> "x":
    global A
    async with a as b, c: await d
    return [x async for x in y if x] if a < b <= c else {**e, 1: 2}
def g():
    """Text."""
    try: yield f"{a!r:>{w}}{{}}{b=}" "" f"{c:{d}}"
    except* (A, B) as e: raise C from e
    else: del a[1:2, ...], a.b
    finally: pass
@a.b(c, *d, e=1)
class C(D, metaclass=E):
    x: int
    y: int = (z := lambda *, q=1: q @ 2 // 3)
    match x:
        case {"a": 1, **rest} | [1, *_] | C(d=2) if x: pass
        case _: assert x, "no"
'''


def test_a_source_gives_the_same_tokens_on_every_python_version(tmp_path: Path) -> None:
    """Python 3.12, for example, adds empty strings to f-strings, and later versions add AST
    fields."""
    file = tmp_path / "a.py"
    file.write_text(SYNTAX)
    code = Code()
    words = "\n".join(
        code._words(AppModule("a.b.c", file, ImportRoot(tmp_path)), code_hash.statements_in(file))
    )

    assert code_hash.blake2b(words.encode(), digest_size=8).hexdigest() == "c2f9a6068377d80f"


def test_a_long_sum_does_not_overflow_the_stack(tmp_path: Path) -> None:
    file = tmp_path / "a.py"
    file.write_text(f"A = {' + '.join('a' * 900)}\n")
    statements = code_hash.statements_in(file)
    words = Code()._words(AppModule("a", file, ImportRoot(tmp_path)), statements)

    assert isinstance(statements[0], ast.Assign) and sum(word == "(Add" for word in words) == 899
