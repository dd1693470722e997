"""Snapshots: one is restored or refused, and raises nothing else.

An input is a byte that chooses a record, and a new payload for it. The checksums are made to fit,
or the reader would look no further.
"""

from contextlib import nullcontext, suppress

from fuzzers.sample_app import app, folded
from leftfold.actors.errors import SnapshotRefused
from leftfold.actors.limits import Limits
from leftfold.actors.snapshot import reader
from leftfold.actors.snapshot.format import Digest, Kind, record, split

RECORDS = [
    (each.kind, bytes(each.payload))
    for each in split(folded().machine.snapshot())
    if each.kind != Kind.END
]
CHUNKS = [record(kind, payload) for kind, payload in RECORDS]
LIMITS = Limits()


def seeds():
    return [bytes([at]) + payload for at, (_, payload) in enumerate(RECORDS)]


def checker():
    return nullcontext(check)


def check(data):
    at = int.from_bytes(data[:1]) % len(RECORDS)
    kind, _ = RECORDS[at]
    chunks = CHUNKS.copy()
    chunks[at] = record(kind, data[1:])
    digest = Digest()
    for chunk in chunks:
        digest.add(chunk)
    with suppress(SnapshotRefused):
        reader.read(app, LIMITS, 1, [*chunks, record(Kind.END, digest.end())])
    with suppress(SnapshotRefused):
        reader.read(app, LIMITS, 1, [data])
