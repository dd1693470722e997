"""The examples of the guides to browsers and access control, for the tests that run them."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from paths import ROOT
from processes.replica import replica
from processes.web_server import RunningWebServer, web_server

GUIDES = [ROOT / "docs/guides/browsers.md", ROOT / "docs/guides/access-control.md"]
FILE_NAME = re.compile(r"(?:#|<!--) ([\w/]+\.\w+)")


def examples(language: str) -> list[str]:
    """The code blocks in this language."""
    text = "".join(guide.read_text() for guide in GUIDES)
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def save_files(directory: Path) -> None:
    """Write the examples whose first line names a file."""
    for source in examples("python") + examples("html"):
        if name := FILE_NAME.match(source):
            (directory / name[1]).parent.mkdir(exist_ok=True)
            (directory / name[1]).write_text(source)


@contextlib.contextmanager
def lamps(directory: Path, *options: str, app: str = "lamps:app") -> Iterator[RunningWebServer]:
    """Run a replica and a web server for an app of the guide, whose files are in `directory`."""
    with (
        replica(directory / "data", app, app_directory=str(directory)) as running,
        web_server(
            directory, f"127.0.0.1:{running.port}", *options, app=app, cwd=directory
        ) as server,
    ):
        yield server
