"""Copies the scripts to where the tools can check them.

A copy keeps its path and its line numbers. The scripts inside `page.html` become `page.html.js`, and
the templates of `leftfold new` become the two projects in `starters`.
"""

import contextlib
import io
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from leftfold.tools.commands.new import new
from leftfold.tools.commands.types import types

ROOT = Path(__file__).parents[3]
FOLDERS = "actors", "raft", "runtime", "shm", "tools"
APPS = {
    "actors/examples/box_office/pages/sale.js": "leftfold.actors.box_office:app",
    "actors/examples/cards/pages/game.js": "leftfold.actors.cards:app",
    "actors/examples/game/pages/index.html.js": "leftfold.actors.game:app",
    "tools/commands/parts/demo_fx.html.js": "leftfold.tools.demo_traffic.live_fx:app",
    "tools/commands/parts/demo_web.html.js": "leftfold.tools.demo_traffic.live_exchange:app",
}
"""The app that each page calls. A page that is missing here fails to find leftfold.js."""
INLINE_SCRIPT = re.compile(r"<script(?![^>]*application/json)[^>]*>(.*?)</script>", re.DOTALL)
CLIENT_IMPORT = re.compile(r'from "\.?/leftfold\.js"')


def scripts_of(page: str) -> str:
    """The code inside a page, on the lines where the page has it."""
    code = ""
    for script in INLINE_SCRIPT.finditer(page):
        lines_before = page.count("\n", 0, script.start(1))
        code += "\n" * (lines_before - code.count("\n")) + script[1]
    return code


def shipped_scripts() -> Iterator[tuple[str, str]]:
    for folder in FOLDERS:
        for file in (ROOT / folder).rglob("*"):
            path = file.relative_to(ROOT).as_posix()
            if path.startswith("tools/typing/"):
                continue
            if file.suffix in (".js", ".ts"):
                yield path, file.read_text()
            elif file.suffix == ".html":
                yield f"{path}.js", scripts_of(file.read_text())


def lay_out(directory: Path) -> None:
    for path, text in shipped_scripts():
        # TypeScript skips a script that has declarations next to it.
        copy = (
            directory / "declarations" / Path(path).name
            if path.endswith(".ts")
            else directory / path
        )
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(text)
    for path, app in APPS.items():
        types(app, output=_import_own_types(directory / path))
    plain, react = directory / "starters/plain", directory / "starters/react"
    with contextlib.redirect_stdout(io.StringIO()):
        new(plain)
        new(react, react=True)
    shutil.copy(react / "web/app.d.ts", _import_own_types(plain / "pages/page.js"))


def _import_own_types(script: Path) -> Path:
    """Returns the file in which the script now looks for the client's types."""
    name = f"{script.stem}-app"
    script.write_text(CLIENT_IMPORT.sub(f'from "./{name}.js"', script.read_text()))
    return script.with_name(f"{name}.d.ts")
