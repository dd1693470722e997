"""Proves that a sanitized copy checks the invariants that the C states (shm/invariant.h)."""

import sys
from pathlib import Path

from paths import SOURCE_FOLDERS

from sanitized.build import SanitizedBuild

BROKEN_RING = """
import os
from leftfold.shm import format_ring, ring_bytes
from leftfold.shm._native import ffi, lib

memory = bytearray(ring_bytes(4096))
format_ring(memory, 4096)
if os.fork() == 0:
    end = lib.ring_open(ffi.from_buffer(memory), len(memory), lib.RING_PRODUCER, ffi.NULL)
    ffi.cast("uint64_t *", end)[4] = 8  # `claimed`, although no claim is open
    lib.ring_write(end, b"", 0)
    os._exit(0)
os.wait()
"""


def files_with_invariants(tree: Path) -> set[str]:
    """The C files that state any."""
    sources = (path for folder in SOURCE_FOLDERS for path in (tree / folder).rglob("*.c"))
    return {str(path.relative_to(tree)) for path in sources if "INVARIANT(" in path.read_text()}


def checked_files(tree: Path) -> set[str]:
    """Those of them whose checks are in the tree's compiled modules."""
    modules = (path for folder in SOURCE_FOLDERS for path in (tree / folder).glob("_native*.so"))
    code = b"".join(path.read_bytes() for path in modules)
    assert code, f"{tree} has no compiled modules"
    return {name for name in files_with_invariants(tree) if f"invariant of {name}".encode() in code}


def require_invariants(build: SanitizedBuild) -> None:
    """Exit unless every file's checks are compiled in, and a broken invariant is reported, even
    from a child whose failure is ignored."""
    if unchecked := files_with_invariants(build.tree) - checked_files(build.tree):
        sys.exit(f"This build does not check the invariants of {', '.join(sorted(unchecked))}.")
    build.run("-c", BROKEN_RING)
    reports = "".join(build.take_reports())
    if "broken invariant of shm/ring.c" not in reports:
        sys.exit(f"{reports}This build missed an invariant that was broken on purpose.")
