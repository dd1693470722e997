"""A directory in which 0.10.0 released an app without any option three times.

The second build drops the phone numbers and changes old invoices without declaring either, which no
later cluster version accepts. Every build has a web query without a guard. The directory has no
snapshot. To record it, run with 0.10.0:

    python tests/released/lossy_store.py tests/released/529cadd
"""

import sys
import tarfile
import tempfile
from pathlib import Path

if __name__ == "__main__":
    sys.path.append(str(Path(__file__).parent.with_name("support")))

from processes.command import leftfold
from processes.replica import replica

NAME = "customers:app"
FIRST = """
from dataclasses import dataclass
from leftfold import Actor, App, Fields, command, query, upcast

@dataclass
class Invoice:
    net: int
    total: int = 0

    def __post_init__(self) -> None:
        self.total = self.net * 119 // 100

class Customer(Actor[str]):
    phone: str = ""
    invoices: list[Invoice] = []

    @command
    def register(self) -> None:
        self.phone = "555-0100"
        self.invoices.append(Invoice(100))

    @query(web=True)
    def edition(self) -> str:
        return "first"

app = App(actors=[Customer])
"""
UPCASTER = """
    @upcast(from_version=0)
    @staticmethod
    def forget_phone(fields: Fields) -> Fields:
        return {"invoices": fields["invoices"]}
"""
LOSSY = (
    FIRST.replace("119", "125")
    .replace("Actor[str]", "Actor[str], version=1")
    .replace('    phone: str = ""\n', "")
    .replace('        self.phone = "555-0100"\n', "")
    .replace("= []\n", f"= []\n{UPCASTER}")
    .replace('"first"', '"lossy"')
)
LAST = LOSSY.replace('"lossy"', '"last"')


def project(directory: Path, source: str) -> Path:
    """A new folder with this code, beside the directory."""
    code = Path(tempfile.mkdtemp(dir=directory.parent))
    (code / "customers.py").write_text(source)
    return code


def serving(directory: Path, source: str):
    """A replica of the directory that was started with this code."""
    return replica(directory, NAME, app_directory=str(project(directory, source)))


def run(running, *arguments: str) -> str:
    """The output of a command that must succeed."""
    done = leftfold(*arguments, "--connect", f"127.0.0.1:{running.port}")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        data = Path(scratch, "data")
        for source, method in (FIRST, "register"), (LOSSY, "edition"), (LAST, "edition"):
            with serving(data, source) as running:
                print(run(running, "call", "Customer", "ann", method))
        for snapshot in data.rglob("*.lfs"):
            snapshot.unlink()
        with tarfile.open(Path(sys.argv[1], "lossy-killed.tar.xz"), "w:xz") as tar:
            tar.add(data, "data", filter=lambda each: None if "kept" in each.name else each)
