"""Rebuilds the two archives in this folder from the sources of the first release.

    python -m leftfold.runtime.builds.first_release.rebuild tests/released/c87f290/leftfold.tar.xz

Run it after adding a bundled app to `PARTS`, which is needed when that app first changes its
behavior. A module of first_parts.json.xz that differs only in comments and layout keeps its text,
so that all releases load the same bytes for the same build.
"""

import ast
import json
import lzma
import re
import sys
import tarfile
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
PACKAGE = "leftfold.actors"
PARTS = {
    "cache": "cache.__init__",
    "glob": "cache.glob",
    "cache_hashes": "cache.hashes",
    "cache_keys": "cache.keys",
    "keyspace": "cache.keyspace",
    "resp": "cache.replies",
    "cache_strings": "cache.strings",
}
"""The modules of first_parts.json.xz: the current name of each, by its name in the first release."""


def first_actors(release: Path) -> dict[str, str]:
    """The content of first_actors.json.xz: each module of `leftfold.actors`, byte for byte."""
    sources: dict[str, str] = {}
    with tarfile.open(release) as tar:
        for member in tar:
            name = re.fullmatch(r"leftfold/actors/(\w+)\.py", member.name)
            if name and (file := tar.extractfile(member)):
                sources[f"{PACKAGE}.{name[1]}"] = file.read().decode()
    return dict(sorted(sources.items()))


def first_parts(actors: dict[str, str], existing: dict[str, list[Any]]) -> dict[str, list[Any]]:
    """The content of first_parts.json.xz: [source, whether it is a package] by current name."""
    parts: dict[str, list[Any]] = {}
    for old, new in PARTS.items():
        name = f"{PACKAGE}.{new}".removesuffix(".__init__")
        source = actors[f"{PACKAGE}.{old}"]
        if "." in new:
            source = _moved_into_package(source)
        if name in existing and _code(existing[name][0]) == _code(source):
            source = existing[name][0]
        parts[name] = [source, new.endswith(".__init__")]
    return parts


def _moved_into_package(source: str) -> str:
    """Rewrite the relative imports of a module that now lives one level down."""
    siblings = {old: new.rpartition(".")[2] for old, new in PARTS.items()}

    def whole_module(match: re.Match[str]) -> str:
        name, alias = siblings[match[1]], match[2] or match[1]
        return f"from . import {name}" + (f" as {alias}" if alias != name else "")

    source = re.sub(
        r"(?m)^from \.(\w+)",
        lambda match: f"from .{siblings.get(match[1], f'.{match[1]}')}",
        source,
    )
    return re.sub(r"(?m)^from \. import (\w+)(?: as (\w+))?$", whole_module, source)


def _code(source: str) -> tuple[set[tuple[int, str | None, str, str | None]], str]:
    """What a module does: its imports in any order, and the rest without docstrings."""
    tree = ast.parse(source)
    imports = {
        (node.level, node.module, alias.name, alias.asname)
        for node in tree.body
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }
    tree.body = [node for node in tree.body if not isinstance(node, ast.ImportFrom)]
    for node in ast.walk(tree):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            node.value.value = ""
    return imports, ast.dump(tree)


def rebuild(release: Path, folder: Path = HERE) -> list[str]:
    """Write the archives that are missing or outdated, and return their names."""
    actors_file, parts_file = folder / "first_actors.json.xz", folder / "first_parts.json.xz"
    actors = first_actors(release)
    wanted = {actors_file: actors, parts_file: first_parts(actors, _read(parts_file))}
    outdated = [file for file, content in wanted.items() if _read(file) != content]
    for file in outdated:
        text = json.dumps(wanted[file], ensure_ascii=False)
        file.write_bytes(lzma.compress(text.encode(), preset=9 | lzma.PRESET_EXTREME))
    return [file.name for file in outdated]


def _read(file: Path) -> dict[str, Any]:
    return json.loads(lzma.decompress(file.read_bytes())) if file.exists() else {}


if __name__ == "__main__":
    if len(sys.argv) != 2 or not Path(sys.argv[1]).is_file():
        sys.exit(__doc__)
    written = rebuild(Path(sys.argv[1]))
    print(f"Wrote {' and '.join(written)}." if written else "Both archives are up to date.")
