"""Source files of small apps, which tests write into a directory and then import."""

from collections.abc import Mapping
from pathlib import Path

APP = """
from leftfold.actors import App, Command, Context, actor, handler, message

from {bank} import fees
{more}

@message(id=1)
class Deposit(Command[None]):
    cents: int

@actor(id=1, key=str)
class Account:
    cents: int = 0

    @handler
    def deposit(self, command: Deposit, context: Context) -> None:
        import late_lib
        self.cents += fees.after(command.cents)

app = App(actors=[Account])
"""

LOOSE = {
    "bank.py": APP.format(bank="shop", more="import rates as r, extra"),
    "shop/fees.py": "from shop.money import (\n    CENT,  # one\n    EURO,\n)\ndef after(n): return n\n",
    "shop/money/__init__.py": "CENT = 1\nEURO = 100\n",
    "shop/money/unused.py": "",
    "rates.py": "from decimal import Decimal\nfrom far import \\\n    thing\n",
    "extra.py": "",
    "far/thing.py": "",
    "late_lib.py": "",
    "other.py": "import bank\n",
    "notes.txt": "",
    "far/other.py": "",
}
PACKAGE = {
    "shop/__init__.py": "",
    "shop/bank.py": APP.format(bank="shop", more="from beside import thing"),
    "shop/fees.py": "from . import deep\ndef after(n): return n\n",
    "shop/deep/__init__.py": "",
    "shop/deep/below.py": "",
    "beside/__init__.py": "",
    "beside/thing.py": "",
    "late_lib.py": "",
    "other.py": "",
    "setup.py": "import shop\n",
}


def write(directory: Path, files: Mapping[str, str]) -> Path:
    """Write the files into `directory`, and return it."""
    for name, source in files.items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(source)
    return directory


WITH_CACHE = {
    "guarded.py": APP.format(bank="shop", more="from leftfold.actors.cache import Cache").replace(
        "actors=[Account]", "actors=[Account, Cache]"
    ),
    "shop/fees.py": "def after(n): return n\n",
}
"""An app that includes one of leftfold's bundled actors."""
