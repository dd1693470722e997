"""`leftfold new`: write a small working project. It never overwrites a file."""

import keyword
import shlex
import sys
from pathlib import Path
from subprocess import list2cmdline

from ...runtime.errors import OperatorError

TEMPLATES = Path(__file__).with_name("new_project")
FILES = {
    "app.py.in": "{module}.py",
    "test_app.py.in": "test_{module}.py",
    "index.html.in": "pages/index.html",
    "leftfold.toml.in": "leftfold.toml",
    "compose.yaml.in": "compose.yaml",
    "README.md.in": "README.md",
    "gitignore.in": ".gitignore",
}


def new(name: Path, /) -> None:
    """Create a project with an app, a test and a web page.

    Parameters
    ----------
    name
        The project's directory. The app's module is named after it.
    """
    module = _module_name(name.resolve().name)
    paths = {template: name / path.format(module=module) for template, path in FILES.items()}
    if (name / "compose.yaml").exists():  # The project works without ours.
        del paths["compose.yaml.in"]
    if existing := [str(path) for path in paths.values() if path.exists()]:
        raise OperatorError(f"This would overwrite {', '.join(existing)}: choose another name.")
    try:
        for template, path in paths.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            text = (TEMPLATES / template).read_text(encoding="utf-8")
            path.write_text(text.replace("@MODULE@", module), encoding="utf-8", newline="\n")
    except OSError as error:
        raise OperatorError(f"Cannot write {error.filename}: {error.strerror}.") from None
    print(f"Created {name}, with the app in {module}.py. Next:\n")
    quoted = list2cmdline([name]) if sys.platform == "win32" else shlex.quote(str(name))
    serve = "leftfold dev" if sys.platform == "linux" else "docker compose up   (see README.md)"
    print(f"  cd {quoted}\n  pytest\n  {serve}")


def _module_name(directory: str) -> str:
    module = directory.lower().replace("-", "_").replace(" ", "_")
    if not module.isidentifier() or not module.isascii() or keyword.iskeyword(module):
        raise OperatorError(
            f"{directory!r} cannot name a Python module: use letters, digits and hyphens, as in "
            "my-shop."
        )
    if module in (*sys.stdlib_module_names, "leftfold"):
        raise OperatorError(f"A module named {module} already exists: try {module}-app.")
    return module
