"""What applications and clients import: `from leftfold import Actor, App, Client, command`.

This is the package `leftfold` itself, and only re-exports the names that names.py lists. A name is
imported on first use, so that `import leftfold` costs nothing: every process of a replica does it.
Type checkers read __init__.pyi instead.

testing.py, fix.py, webhook.py, streams.py and sql.py are the other public modules.
"""

import sys
from importlib import import_module
from types import FrameType

from .names import SOURCE_MODULES, names_of

__all__ = [*names_of("leftfold")]  # noqa: PLE0604  # pyright: ignore[reportUnsupportedDunderAll]


def _is_marked_lazy(frame: FrameType) -> bool:
    """Whether the import that this frame runs has `lazy`, which sets its argument's lowest bit."""
    return bool(frame.f_code.co_code[frame.f_lasti + 1] & 1)


def _import_own_modules_eagerly() -> None:
    """Keep leftfold's own imports eager, except for the ones that it marks as lazy.

    Otherwise, under `-X lazy_imports=all`, a submodule such as `effect` would replace the function
    of that name in its package, and the rest of leftfold would be imported in the middle of a
    command.
    """
    if sys.get_lazy_imports() == "all":
        previous = sys.get_lazy_imports_filter()

        def may_be_lazy(importer: str | None, name: str, names: tuple[str, ...] | None) -> bool:
            if str(importer).partition(".")[0] == __name__:
                return _is_marked_lazy(sys._getframe(1))  # pyright: ignore[reportPrivateUsage]
            return previous is None or previous(importer, name, names)

        sys.set_lazy_imports_filter(may_be_lazy)


_import_own_modules_eagerly()


def __getattr__(name: str) -> object:
    if name == "__version__":
        return import_module("leftfold.runtime.protocol.release").VERSION
    if name in __all__:
        for module in map(import_module, SOURCE_MODULES):
            if hasattr(module, name):
                globals()[name] = value = getattr(module, name)
                return value
    raise AttributeError(f"module 'leftfold' has no attribute {name!r}", name=name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, "__version__"})
