"""A replica gets its rings however small /dev/shm is, and says what is missing there."""

import errno
import os
from contextlib import closing

import pytest

from leftfold.runtime.replica.config import MIB, ReplicaConfig
from leftfold.runtime.replica.shared_memory import SharedMemory


@pytest.mark.parametrize(
    ("room_mib", "said"),
    [(64, ""), (34, "no room for 24.0 of the rings' 56.2 MiB"), (0, "56.2 of")],
)
def test_what_dev_shm_lacks_is_named(tmp_path, monkeypatch, room_mib, said):
    taken = []

    def allocate(descriptor, offset, size):
        if sum(taken) + size > room_mib * MIB:
            raise OSError(errno.ENOSPC, "No space left on device")
        taken.append(size)
        os.ftruncate(descriptor, size)

    monkeypatch.setattr(os, "posix_fallocate", allocate)
    config = ReplicaConfig(directory=tmp_path, app="bank:app")
    with closing(SharedMemory.create(config, 1)) as memory:
        assert said in memory.shortage() and bool(said) == bool(memory.shortage())
