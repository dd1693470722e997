"""Checks that this build of the app may load the snapshot of a build whose sources the log does not
have.

The new code then reads the snapshot itself, so no entry judges the release or runs its migrations.
Instead, the code has to pass `leftfold schema check` against the snapshot's schema, and may bring
no migration. Only this replica's start depends on that, so nothing here is replicated.
"""

from collections.abc import Iterable, Iterator
from itertools import chain

from ...actors.app import App
from ...actors.errors import SnapshotRefused
from ...actors.machine.machine import Machine
from ...actors.releases.predicting.schema_check import findings_for
from ...actors.schema.compatibility import decode_schema
from ...actors.snapshot.format import read_header

CONSENT = "--accept-build loads it anyway, drops those values and skips those migrations for good"


def peek_schema(content: Iterable[bytes]) -> tuple[bytes, Iterator[bytes]]:
    """Return the schema in a snapshot's header, and an iterator over the whole content from its
    start."""
    chunks = iter(content)
    seen: list[bytes] = []

    def noted() -> Iterator[bytes]:
        for chunk in chunks:
            seen.append(chunk)
            yield chunk

    return read_header(noted()).schema, chain(seen, chunks)


def check_release(machine: Machine, schema: bytes) -> None:
    """Raise SnapshotRefused if this machine was restored from another build's snapshot, which has
    `schema`, and may lose some of its values."""
    build, app = machine.build, machine.app
    if build is None or build.sources or not machine.active_rules.all_releases_strict:
        return
    if schema != app.schema_json() and (problems := [*_problems(app, schema)]):
        raise SnapshotRefused(
            f"{'; '.join(problems)}. The log lacks the sources of build {build.name}, so every "
            f"field counts as being in use. {CONSENT}"
        )


def _problems(app: App, schema: bytes) -> Iterator[str]:
    old = decode_schema(schema)
    old["past_migrations"] = app.past_migrations  # A snapshot does not list them.
    for finding in findings_for(old, app):
        if finding.breaks:
            yield finding.sentence.removesuffix(".")
    for name in app.migrations_after(old.get("ids", {})):
        yield (
            f"the migration {name} cannot run: first release a build without it, whose sources the "
            "log can keep"
        )
