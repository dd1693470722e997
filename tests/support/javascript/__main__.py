"""python -m javascript: exits with 1 if ESLint or TypeScript finds anything.

They are installed inside the virtual environment, and run on the machine's Node.js.
"""

import filecmp
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from .sources import lay_out

HERE = Path(__file__).parent
TOOLS = Path(sys.prefix, "javascript")
MODULES = TOOLS / "node_modules"
PROJECTS = "tsconfig.json", "tsconfig.node.json", "tsconfig.react.json"


def install() -> None:
    lock, installed_lock = HERE / "package-lock.json", MODULES / ".installed"
    if installed_lock.exists() and filecmp.cmp(lock, installed_lock):
        return
    TOOLS.mkdir(exist_ok=True)
    shutil.copy(HERE / "package.json", TOOLS)
    shutil.copy(lock, TOOLS)
    flags = (
        "--ignore-scripts",
        "--no-audit",
        "--no-fund",
        "--no-update-notifier",
        "--loglevel=error",
    )
    if subprocess.call(["npm", "ci", *flags], cwd=TOOLS):
        sys.exit("ESLint and TypeScript could not be installed: they need the npm registry.")
    shutil.copy(lock, installed_lock)


def main() -> int:
    if shutil.which("npm") is None:
        sys.exit("Checking the JavaScript needs Node.js 26, with npm: get it from nodejs.org.")
    install()
    commands = [[f"{MODULES}/eslint/bin/eslint.js", "--max-warnings=0"]]
    commands += [[f"{MODULES}/typescript/bin/tsc", "--project", name] for name in PROJECTS]
    with tempfile.TemporaryDirectory(dir=TOOLS) as directory:
        lay_out(Path(directory))
        for name in ("eslint.config.js", "not-installed.d.ts", *PROJECTS):
            shutil.copy(HERE / name, directory)
        exit_codes = [subprocess.call(["node", *command], cwd=directory) for command in commands]
    return 1 if any(exit_codes) else 0


sys.exit(main())
