"""Marks the packages in `App(packages=...)`, which count as the author's code wherever they are
installed.

One replica may import such a package from site-packages, and another from the sources in the log.
Code that tells libraries from the app must treat the two alike. The mark is on the module object,
so each loaded version of the app has its own.
"""

import importlib
import sys
from collections.abc import Iterable

from ..errors import DefinitionError

MARK = "__is_of_an_app__"


def declare_own(packages: Iterable[str]) -> None:
    """Import these packages, and mark them."""
    for name in packages:
        if not name.isidentifier() or name == "leftfold" or name in sys.stdlib_module_names:
            raise DefinitionError(
                f"App(packages=[{name!r}]): give a top-level package of your own, by the name that "
                "you import"
            )
        vars(importlib.import_module(name))[MARK] = True


def is_declared_own(package: str) -> bool:
    """Return whether an App has listed this top-level package."""
    return MARK in getattr(sys.modules.get(package), "__dict__", ())
