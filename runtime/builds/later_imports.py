"""Reads in advance the modules that the app's functions import only when they are called.

A worker, an exporter, an importer or a web server may outlive its release's folder, or find the next
release there. Data files and modules with computed names are still read from disk.
"""

import sys
from contextlib import suppress

from ..errors import OperatorError
from .code_hash import Code
from .source_finder import SourceLoader, pin_sources


def pin_later_imports() -> None:
    """Read all sources that the app's loaded modules name. Call it once everything is loaded."""
    code = Code()
    with suppress(OperatorError):  # A broken module fails only the call that imports it.
        for module in list(sys.modules.values()):
            if isinstance(getattr(module, "__loader__", None), SourceLoader):
                code.add_loaded(module)
        for _ in code.words():  # Reading the statements finds their imports.
            pass
    pin_sources({each.name: each.file for each in code.sources if each.name not in sys.modules})
