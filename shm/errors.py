"""The exceptions of leftfold.shm. A full or an empty ring is not an error but a return value."""


class ShmError(Exception):
    """Base class of the errors of leftfold.shm."""


class SegmentExists(ShmError):
    """A segment of this name already exists."""


class SegmentMissing(ShmError):
    """There is no segment of this name, or its creator died before it was ready."""


class SegmentFull(ShmError):
    """/dev/shm has no space left."""


class LayoutMismatch(ShmError):
    """The memory was laid out by another build, for another purpose, or for another generation."""


class RingBusy(ShmError):
    """Two threads use the same ring end or doorbell at once, or a claim is still open."""


class RingCorrupt(ShmError):
    """The ring holds bytes that no producer of ours writes."""


class UsedAfterFork(ShmError):
    """A child of fork() used a handle of its parent; it must open its own."""


class UsedAfterClose(ShmError):
    """A ring end or a doorbell was used after its close()."""


class DoorbellFailed(ShmError):
    """The kernel refused to open a doorbell or to wait."""
