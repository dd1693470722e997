"""`leftfold new`: write a small working project. It never overwrites a file."""

import keyword
import shlex
import subprocess
import sys
from pathlib import Path

from ...runtime.errors import OperatorError

TEMPLATES = Path(__file__).with_name("new_project")
PALETTE = Path(__file__).parents[1] / "console" / "page" / "palette.css"
FILES = {
    "app.py.in": "{module}.py",
    "test_app.py.in": "test_{module}.py",
    "pytest.ini.in": "pytest.ini",
    "leftfold.toml.in": "leftfold.toml",
    "compose.yaml.in": "compose.yaml",
    "README.md.in": "README.md",
    "gitignore.in": ".gitignore",
}
PLAIN_FILES = {
    "login.py.in": "login.py",
    **{f"{name}.in": f"pages/{name}" for name in ("index.html", "page.js", "style.css")},
}
REACT_FILES = {
    **{
        f"react-{name}.in": name
        for name in (
            "login.py",
            "token-service.js",
            "package.json",
            "tsconfig.json",
            "vite.config.js",
        )
    },
    **{
        f"react-{name}.in": f"web/{name}"
        for name in ("index.html", "main.tsx", "Page.tsx", "connection.ts")
    },
    "style.css.in": "web/style.css",
}
PYTEST_SETTINGS = "pytest.ini", "pytest.toml", "pyproject.toml", "tox.ini", "setup.cfg"
TYPES, PACKAGE = "web/app.d.ts", "vendor/leftfold.tgz"


def new(name: Path, /, *, react: bool = False) -> None:
    """Create a project with an app, a test and a web page.

    Parameters
    ----------
    name
        The project's directory. The app's module is named after it.
    react
        Write the page with React, TypeScript and Vite. Requires Node.js to run the project.
    """
    module = _module_name(name.resolve().name)
    files = FILES | (REACT_FILES if react else PLAIN_FILES)
    paths = {template: name / path.format(module=module) for template, path in files.items()}
    generated = [name / TYPES, name / PACKAGE] if react else []
    if (name / "compose.yaml").exists():  # The project works without ours.
        del paths["compose.yaml.in"]
    if any((name / file).exists() for file in PYTEST_SETTINGS):  # Ours would override them.
        del paths["pytest.ini.in"]
    if existing := [str(path) for path in (*paths.values(), *generated) if path.exists()]:
        raise OperatorError(f"This would overwrite {', '.join(existing)}: choose another name.")
    usage = _template("react-usage.md.in" if react else "usage.md.in")
    palette = PALETTE.read_text(encoding="utf-8")
    try:
        for template, path in paths.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            text = _template(template).replace("@USAGE@", usage).replace("@PALETTE@", palette)
            path.write_text(text.replace("@MODULE@", module), encoding="utf-8", newline="\n")
    except OSError as error:
        raise OperatorError(f"Cannot write {error.filename}: {error.strerror}.") from None
    if react:
        _write_client(name, module)
    print(f"Created {name}, with the app in {module}.py. Next:\n")
    quoted = subprocess.list2cmdline([name]) if sys.platform == "win32" else shlex.quote(str(name))
    serve = "leftfold dev" if sys.platform == "linux" else "docker compose up   (see README.md)"
    print(f"  cd {quoted}\n  pytest\n  {serve}")
    if react:
        print("\nand in a second terminal:\n\n  npm install\n  npm run dev")


def _template(name: str) -> str:
    return (TEMPLATES / name).read_text(encoding="utf-8")


def _write_client(project: Path, module: str) -> None:
    """Generate the project's client types. This runs in another process, since it imports the new
    app."""
    options = f"{module}:app", "--output", TYPES, "--package", PACKAGE
    command = sys.executable, "-B", "-P", "-m", "leftfold.tools", "types", *options
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OperatorError(f"`leftfold types` failed in {project}: {done.stderr.strip()}")


def _module_name(directory: str) -> str:
    module = directory.lower().replace("-", "_").replace(" ", "_")
    if not module.isidentifier() or not module.isascii() or keyword.iskeyword(module):
        raise OperatorError(
            f"{directory!r} cannot name a Python module: use letters, digits and hyphens, as in "
            "my-shop."
        )
    if module in (*sys.stdlib_module_names, "leftfold", "login"):
        raise OperatorError(f"A module named {module} already exists: try {module}-app.")
    return module
