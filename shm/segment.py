"""Named shared memory (POSIX), and the removal of what dead processes left in /dev/shm.

A segment has a header of one page, and then `size` bytes for a ring (ring.h) or for doorbells
(doorbell.h). The *generation* is a number that the creator chooses, so that memory from an earlier
start is recognized:

       0  magic u64 | layout u64 | size u64 | generation u64 | ready u64
    4096  memory[size]

create_unnamed() removes the name at once, for processes that inherit the descriptor. Where /dev/shm
is too small or missing, as in containers, it uses a memfd instead.

Guarantees: create() allocates all of the memory (posix_fallocate), so that a full /dev/shm raises
SegmentFull there instead of SIGBUS later. attach() rejects a segment that create() did not finish,
or whose layout or generation differs. multiprocessing.shared_memory is not used, because its
resource tracker unlinks segments that other processes still use.

The caller decides what the memory holds, and which processes attach it.
"""

import contextlib
import errno
import mmap
import os
from pathlib import Path
from types import TracebackType
from typing import Self

import posix_ipc
from attrs import define, field

from ._native import ffi, lib
from .errors import LayoutMismatch, SegmentExists, SegmentFull, SegmentMissing, ShmError

HEADER_BYTES = 4096
MAGIC = int.from_bytes(b"leftfold", "little")
READY = 1
SHM_DIRECTORY = Path("/dev/shm")


def layout() -> int:
    """Return this build's hash of the layouts of the ring, the doorbell and the segment header."""
    return lib.ring_layout() ^ HEADER_BYTES


@define(eq=False)
class Segment:
    """A mapped segment. As a context manager it unmaps the memory, but does not unlink the name."""

    name: str
    size: int
    generation: int
    memory: memoryview
    _mapping: mmap.mmap = field(repr=False)
    descriptor: int = -1
    """Open in the process that called create_unnamed(), for others to inherit."""

    @classmethod
    def create(cls, name: str, size: int, generation: int = 0) -> Self:
        """Create and map a segment of `size` zero bytes; the name begins with a slash."""
        try:
            shared = posix_ipc.SharedMemory(name, posix_ipc.O_CREX, mode=0o600)
        except posix_ipc.ExistentialError as error:
            raise SegmentExists(f"shared memory {name} exists already") from error
        try:
            _allocate(name, shared.fd, HEADER_BYTES + size)
            mapping = mmap.mmap(shared.fd, HEADER_BYTES + size)
        except BaseException:
            shared.unlink()
            raise
        finally:
            shared.close_fd()
        return cls(name, size, generation, _format(mapping, size, generation), mapping)

    @classmethod
    def create_unnamed(
        cls, name: str, size: int, generation: int = 0, *, lazy: bool = False
    ) -> Self:
        """Create a segment as create() does, but keep its descriptor and remove its name. If
        `lazy`, each page is allocated when it is first used."""
        open_file = _open_lazy if lazy else _open_unnamed
        descriptor = open_file(name, HEADER_BYTES + size)
        mapping = mmap.mmap(descriptor, HEADER_BYTES + size)
        memory = _format(mapping, size, generation)
        return cls(name, size, generation, memory, mapping, descriptor)

    @classmethod
    def attach(cls, name: str | int, generation: int | None = None) -> Self:
        """Map a segment that create() has finished, by its name or by an inherited descriptor. Its
        layout, and its generation if given, must match."""
        if isinstance(name, int):
            return cls._map(f"of descriptor {name}", name, generation)
        try:
            shared = posix_ipc.SharedMemory(name)
        except posix_ipc.ExistentialError as error:
            raise SegmentMissing(f"there is no shared memory {name}") from error
        try:
            return cls._map(name, shared.fd, generation)
        finally:
            shared.close_fd()

    @classmethod
    def _map(cls, name: str, descriptor: int, generation: int | None) -> Self:
        file_size = os.fstat(descriptor).st_size
        if file_size <= HEADER_BYTES:
            raise SegmentMissing(f"shared memory {name} was never finished")
        mapping = mmap.mmap(descriptor, file_size)
        view = memoryview(mapping)
        with view[:HEADER_BYTES].cast("Q") as header:
            magic, stored_layout, size, stored_generation, ready = header[:5].tolist()
        is_finished = ready == READY
        has_our_layout = (magic, stored_layout, size) == (MAGIC, layout(), file_size - HEADER_BYTES)
        if is_finished and has_our_layout and generation in (None, stored_generation):
            return cls(name, size, stored_generation, view[HEADER_BYTES:], mapping)
        view.release()
        mapping.close()
        if not is_finished:
            raise SegmentMissing(f"shared memory {name} was never finished")
        if not has_our_layout:
            raise LayoutMismatch(f"shared memory {name} was laid out by another build of leftfold")
        raise LayoutMismatch(f"{name} belongs to generation {stored_generation}, not {generation}")

    @property
    def is_memory_file(self) -> bool:
        """Whether create_unnamed() used a memfd: it was lazy, or found no room in /dev/shm."""
        return os.readlink(f"/proc/self/fd/{self.descriptor}").startswith("/memfd:")

    def close(self) -> None:
        """Unmap the memory. Close its ring ends and doorbells first, or this raises BufferError."""
        self.memory.release()
        self._mapping.close()
        if self.descriptor >= 0:
            os.close(self.descriptor)
            self.descriptor = -1

    def unlink(self) -> None:
        """Remove the name. The kernel frees the memory when the last process unmaps it."""
        with contextlib.suppress(posix_ipc.ExistentialError):
            posix_ipc.unlink_shared_memory(self.name)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()


def _format(mapping: mmap.mmap, size: int, generation: int) -> memoryview:
    """Write the header. Returns the memory after it."""
    view = memoryview(mapping)
    with view[:HEADER_BYTES].cast("Q") as header:
        header[0], header[1], header[2], header[3] = MAGIC, layout(), size, generation
        # Stored last, since attach() refuses the segment without it. The order needs no barrier: the
        # processes that attach are started after this.
        header[4] = READY
    return view[HEADER_BYTES:]


def _open_unnamed(name: str, size: int) -> int:
    """Return a descriptor of `size` zero bytes that have no name in the file system."""
    try:
        shared = posix_ipc.SharedMemory(name, posix_ipc.O_CREX, mode=0o600)
    except OSError, posix_ipc.Error:
        shared = None  # There is no /dev/shm, or it is not writable.
    if shared is not None:
        shared.unlink()
        try:
            _allocate(name, shared.fd, size)
            return shared.fd
        except SegmentFull:
            shared.close_fd()
    return _open_lazy(name, size)


def _open_lazy(name: str, size: int) -> int:
    """Return a memfd of `size` zero bytes. Unlike /dev/shm, it cannot run out of room later."""
    descriptor = memory_file(name.strip("/"))
    os.ftruncate(descriptor, size)
    return descriptor


def memory_file(name: str) -> int:
    """Return a descriptor of an empty anonymous file in memory (a memfd)."""
    descriptor = lib.open_memory(name.encode())
    if descriptor < 0:
        raise ShmError(f"cannot allocate shared memory: {os.strerror(ffi.errno)}")
    return descriptor


def _allocate(name: str, fd: int, size: int) -> None:
    try:
        os.posix_fallocate(fd, 0, size)
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EFBIG, errno.ENOMEM):
            raise
        raise SegmentFull(
            f"no room for {size} bytes of shared memory {name} in {SHM_DIRECTORY}: {error.strerror}"
        ) from error


def leftovers(prefix: str) -> list[str]:
    """List the segments in /dev/shm with this prefix, each as "/name"."""
    stem = prefix.lstrip("/")
    assert stem, "an empty prefix would name what belongs to others"
    names = (path.name for path in SHM_DIRECTORY.iterdir())
    return sorted(f"/{name}" for name in names if name.startswith(stem))


def remove_leftovers(prefix: str) -> list[str]:
    """Unlink what leftovers() lists, and return it. No live process may still attach these
    names."""
    names = leftovers(prefix)
    for name in names:
        with contextlib.suppress(posix_ipc.ExistentialError):
            posix_ipc.unlink_shared_memory(name)
    return names
