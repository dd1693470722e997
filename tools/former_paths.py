"""Keeps the modules of tools/ importable, and runnable with `python -m`, by their names in c87f290.

Such a module has the names of the present one, and no code of its own.
"""

from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType

TOOLS = "leftfold.tools"
BENCHMARKS = (
    "cluster connections exchange idle machine placement recovery redis replica ring snapshot"
)
PRESENT = {
    **{f"{TOOLS}.bench_{name}": f"{TOOLS}.benchmarks.{name}" for name in BENCHMARKS.split()},
    f"{TOOLS}.bench_large": f"{TOOLS}.benchmarks.large_state",
    f"{TOOLS}.bench_profiling": f"{TOOLS}.benchmarks.recording",
    f"{TOOLS}.orderflow": f"{TOOLS}.orders.order_flow",
    f"{TOOLS}.demo": f"{TOOLS}.commands.demo",
}
"""The present name of each, by its former name."""
SOURCE = """
if __name__ == "__main__":
    import runpy
    runpy.run_module("{0}", run_name="__main__", alter_sys=True)
else:
    import {0} as _present
    from {0} import *
    __getattr__ = _present.__getattribute__
"""


class FormerPaths:
    """A finder for `sys.meta_path`, and the loader of what it finds."""

    def find_spec(self, name: str, path: object, target: object = None, /) -> ModuleSpec | None:
        """Python asks this last, for a module that has no file."""
        return ModuleSpec(name, self) if name in PRESENT else None  # pyright: ignore[reportArgumentType]

    def create_module(self, spec: ModuleSpec) -> None:
        """An ordinary module will do."""

    def get_code(self, name: str) -> CodeType:
        """The code that `python -m` runs."""
        return compile(SOURCE.format(PRESENT[name]), f"<{name}>", "exec")

    def exec_module(self, module: ModuleType) -> None:
        """Fill a module that is imported."""
        exec(self.get_code(module.__name__), vars(module))  # noqa: S102 - the code above
