"""A replica gets its rings however small /dev/shm is, and reports the shortfall."""

import errno
import os
from contextlib import closing

import pytest

from leftfold.runtime.replica.config import MIB, ReplicaConfig
from leftfold.runtime.replica.shared_memory import SharedMemory
from leftfold.runtime.replica.topology import RINGS


@pytest.mark.parametrize(
    ("room_mib", "expected"),
    [(64, ""), (34, "no room for 24.0 of the rings' 56.2 MiB"), (0, "56.2 of")],
)
def test_a_shortage_in_dev_shm_is_reported(tmp_path, monkeypatch, room_mib, expected):
    allocated = []

    def allocate(descriptor, offset, size):
        if sum(allocated) + size > room_mib * MIB:
            raise OSError(errno.ENOSPC, "No space left on device")
        allocated.append(size)
        os.ftruncate(descriptor, size)

    monkeypatch.setattr(os, "posix_fallocate", allocate)
    config = ReplicaConfig(directory=tmp_path, app="bank:app")
    with closing(SharedMemory.create(config, 1)) as memory:
        assert expected in memory.shortage() and bool(expected) == bool(memory.shortage())


def test_lazy_rings_reserve_nothing_and_cannot_run_out_of_dev_shm(tmp_path, monkeypatch):
    reserved = []

    def allocate(descriptor, offset, size):
        reserved.append(size)
        os.ftruncate(descriptor, size)

    monkeypatch.setattr(os, "posix_fallocate", allocate)
    config = ReplicaConfig(directory=tmp_path, app="bank:app", lazy_rings=True)
    with closing(SharedMemory.create(config, 1)) as memory:
        assert sum(reserved) < MIB  # The doorbells.
        assert all(memory.segments[ring.name].is_memory_file for ring in RINGS)
