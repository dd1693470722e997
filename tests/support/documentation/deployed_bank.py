"""The app and the commands with which tests follow the manual's pages on operations."""

import re

from paths import ROOT

from .manual import readme_file

RECEIPTS = "/var/lib/bank-worker/receipts"
EFFECT = f'''
from leftfold import Effect, effect, runs

@effect
class Receipt(Effect[None]):
    cents: int

@runs(Receipt)
def write(receipt: Receipt, key: str) -> None:
    with open("{RECEIPTS}", "a") as receipts:
        print(receipt.cents, file=receipts)

'''


def bank_with_receipts() -> str:
    """The README's bank, with balances on the web, and an effect for each deposit."""
    source = readme_file("bank.py").replace("@query", '@query(web=True, allow="anyone")')
    start = r"\g<0>        self.context.start(Receipt(cents))\n"
    source, count = re.subn(r"    def deposit\(.*\n", start, source)
    assert count == 1
    return EFFECT + source


def manual(heading: str, block: int = 0, language: str = "sh") -> list[str]:
    """The lines of one block under a heading of the manual."""
    pages = "".join(page.read_text() for page in sorted(ROOT.glob("docs/operations/*.md")))
    section = pages.partition(f"# {heading}\n")[2].replace("\\\n", "")
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)[block].splitlines()
