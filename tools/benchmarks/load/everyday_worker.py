"""A process of the everyday benchmark: for each name on stdin, it prints that load's nanoseconds.

It runs as a script, on whichever release of leftfold PYTHONPATH names. The loads always come from
the release that has this file, so that both releases do the same work. With the argument `bare`, it
runs the apps on plain objects (bare_objects.py), in an interpreter that leftfold has not patched.
"""

import gc
import importlib.util
import sys
from functools import cache
from pathlib import Path
from typing import Any

OWN = (
    *(f"load.{name}" for name in ("driver", "everyday_app", "fx_app", "world_app", "math_app")),
    *("load.bare_objects", "everyday", "load.app_loads"),
)
"""The modules that replace the release's own, each listed after the modules that it imports."""


def _import_own(name: str) -> Any:
    """Import a benchmark's module from this file's release, in place of the measured release's."""
    path = Path(__file__).parents[1].joinpath(*name.split(".")).with_suffix(".py")
    spec = importlib.util.spec_from_file_location(f"leftfold.tools.benchmarks.{name}", path)
    assert spec is not None and spec.loader is not None
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def main() -> None:
    *_, everyday, apps = map(_import_own, OWN)

    @cache
    def step_of(name: str) -> Any:
        if name in everyday.LOADS:
            return everyday.step_of(name)
        return apps.step_of(name, is_bare=sys.argv[1:] == ["bare"])

    gc.disable()
    for line in sys.stdin:
        print(step_of(line.strip())(), flush=True)


if __name__ == "__main__":
    main()
