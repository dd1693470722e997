"""The table of leftfold.shm's C functions, through which the C of runtime/ calls them.

The two are separate extension modules, so they cannot link to each other. Importing this module
checks that both agree on the table (shm_functions.h).
"""

from typing import TYPE_CHECKING

from ...shm import CALLS, LayoutMismatch
from .._native import ffi, lib

if TYPE_CHECKING:
    from .._native import CData


def table_at(address: int) -> CData:
    """Return the `struct shm_calls *`. Raises LayoutMismatch if it is from another build."""
    table = ffi.cast("struct shm_calls *", address)
    if not lib.shm_table_fits(table):
        raise LayoutMismatch(
            "leftfold's two C modules, of shm and of runtime, come from different builds: build both again with `make build`"
        )
    return table


SHM_TABLE = table_at(CALLS)
