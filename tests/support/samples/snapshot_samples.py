"""Sample snapshot files, small enough for a test to damage every byte of them."""

from collections.abc import Sequence
from pathlib import Path
from random import Random

from attrs import evolve

from leftfold.runtime.journal.snapshot_store import snapshot_name
from leftfold.runtime.protocol.snapshot_file import Encoder, SnapshotHeader
from samples.journal_samples import snapshot_of


def pieces_of(index: int, count: int = 3, piece_bytes: int = 700) -> list[bytes]:
    """Content that depends on the index; part of it is incompressible."""
    text = [(b"entry %d piece %d " % (index, at)) * (piece_bytes // 16) for at in range(count)]
    noise = [Random(index * count + at).randbytes(600) for at in range(count)]
    return [
        compressible + incompressible
        for compressible, incompressible in zip(text, noise, strict=True)
    ]


def encoded(header: SnapshotHeader, pieces: Sequence[bytes]) -> bytes:
    """The bytes of a whole file."""
    encoder = Encoder(header)
    return b"".join([encoder.header(), *(encoder.chunk(piece) for piece in pieces), encoder.end()])


def sample(index: int, term: int = 1, **changes) -> bytes:
    """A whole file with the sample content of `index`."""
    return encoded(evolve(snapshot_of(index, term), **changes), pieces_of(index))


def put(directory: Path, index: int, **changes) -> Path:
    """Write a sample file where a snapshot store looks for it."""
    directory.mkdir(exist_ok=True)
    path = directory / snapshot_name(index)
    path.write_bytes(sample(index, **changes))
    return path
