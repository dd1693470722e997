"""Speeds up the start of leftfold's own programs. Applications' programs are unaffected.

Most of a start is imports, and two things slow these down needlessly:

- With Python's threshold of 700 objects, garbage collections take a fifth of the time, and find
  nothing.
- attrs compiles the methods of each class again in each process, which takes a quarter of the time.
  So the code is cached, keyed by a hash of its source. attrs has no hook for this. If it ever stops
  calling `compile` in `attr._make`, a start is slower, and nothing else changes.
"""

import gc
import marshal
import os
import stat
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from importlib import import_module
from importlib.util import source_hash
from io import FileIO
from types import CodeType
from typing import Any, cast

COLLECT_OBJECTS = 50_000
"""The number of new objects that triggers a garbage collection."""
CACHE = os.path.join(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "leftfold")
"""The cache is outside the package, where its files would outlive `pip uninstall`. A user without a
cache directory, such as that of a service, goes without it."""
PACKAGES = (" leftfold.", " cyclopts.")
"""The packages whose methods are cached. Their number is bounded, unlike applications' classes."""
APP_CLASSES_MAX = 512
_compile_for_app: Callable[[str, str, str], CodeType] = lru_cache(APP_CLASSES_MAX)(compile)
"""A cached `compile` for an app's classes. One process often imports several versions of an app,
and most of their classes are the same."""


def shorten_start() -> None:
    """Call this before the program's imports."""
    gc.set_threshold(COLLECT_OBJECTS)
    cache_methods()


def cache_methods() -> None:
    """Let attrs take compiled methods from the cache."""
    # Check the parent directory too. Whoever can write to it could swap the cache for another after
    # the cache was checked.
    if not os.path.isabs(CACHE) or not _is_private(os.path.realpath(os.path.dirname(CACHE))):
        return
    if not sys.dont_write_bytecode:
        with suppress(OSError):
            os.mkdir(CACHE, 0o700)
    if not _is_private(CACHE):
        return
    with suppress(ImportError):
        vars(import_module("attr._make"))["compile"] = compile_once


def _is_private(directory: str) -> bool:
    """Return whether only this user can put code into the directory. Under sudo, it may be
    another's."""
    if sys.platform == "win32":
        return False
    try:
        status = os.lstat(directory)
    except OSError:
        return False
    is_shared = status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    return status.st_uid == os.geteuid() and not is_shared


def compile_once(source: str, filename: str, mode: str, *flags: Any, **options: Any) -> CodeType:
    """Compile the methods that attrs has generated, or take their code from a cache.

    attrs puts the class's module and name into `filename`.
    """
    if flags or options:
        return cast(CodeType, compile(source, filename, mode, *flags, **options))
    if not any(package in filename for package in PACKAGES):
        return _compile_for_app(source, filename, mode)
    if "def __hash__" in source:
        # attrs writes the hash of a text into the method, as a number. That number depends on the
        # process's hash seed, so cached code would be wrong in another process. Replace it by a
        # call of `hash`. If the number is not found, do without the cache.
        hashed_text = filename.replace(" methods ", " hash ", 1)
        written_hash = f" {hash(hashed_text)},"
        if written_hash not in source:
            return compile(source, filename, mode)
        source = source.replace(written_hash, f" hash({hashed_text!r}),")
    # `source_hash` differs between versions of Python whose bytecode differs.
    name = source_hash(f"{filename} {mode} {sys.flags.optimize} {source}".encode()).hex()
    path = f"{CACHE}/{name}.methods"
    # Avoid `open`, which the logic process monitors to find the files that an app reads
    # (builds/build_loader.py).
    with suppress(OSError), FileIO(path) as file:
        checksum, cached = file.read(8), file.readall()
        # The checksum does not match after a power failure, or while another process is writing.
        if checksum == source_hash(cached):
            return marshal.loads(cached)
    code = compile(source, filename, mode)
    if not sys.dont_write_bytecode:
        with suppress(OSError), open(path, "wb") as file:
            cached = marshal.dumps(code)
            file.write(source_hash(cached) + cached)
    return code
