"""Finds out how far the cluster has applied a file of corrections, and registers a new file.

`leftfold set` can read its changes to the state from the rows of a file. A run may be interrupted,
and no row may be applied twice. So the cluster records each file as a *source*, as it does for
imports: where the file is, how it begins, and how far it has been applied. Checksums of the parsed
rows decide whether a file is a known one (runtime/streams/recognition.py).
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Self

from attrs import frozen

from ...actors.machine_state.streams import Origin, Source
from ...actors.system_messages.system_requests import (
    NO_KEY,
    BeginSource,
    FindSources,
    ResumeSource,
)
from ...runtime.errors import OperatorError
from ...runtime.streams.line_source import stamp_of
from ...runtime.streams.recognition import Comparison, Intent, choose
from ...runtime.streams.stream import short_name
from ..replicas.operator_client import OperatorClient

OVERTAKEN = "Another run has changed the cluster's sources in the meantime: run the command again."


@frozen
class KnownFile:
    """What the cluster knows of a file."""

    name: str
    """The name of the file's source, or the name to ask for if the file is new."""
    progress: Source
    """How far the file was applied. It has no origin if the file is new."""
    origin: Origin
    """Where the file is now, and the position and checksum of its first row."""
    sources_begun: int
    """How many sources the cluster had begun at the lookup. `claim` sends this back, so that the
    cluster notices if another run has begun a source in between."""

    @classmethod
    def find(
        cls,
        client: OperatorClient,
        path: Path,
        actor: str,
        rows: Iterable[tuple[str, int]],
        count: int,
        intent: Intent,
    ) -> Self:
        """Look a file up in the cluster, without changing anything. `rows` yields the position and
        the checksum of each row, and `count` is their number, which is at least one. A file that
        was applied completely counts as new if the `intent` says so. Raises OperatorError if the
        file is ambiguous."""
        rows = iter(rows)
        first = next(rows)
        location = short_name(f"{path.resolve()} (for set {actor})")
        # With --as-new (`is_new`), the stamp tells a repetition of this run from another new run.
        origin = Origin([location], *first, stamp=stamp_of(path) if intent.is_new else "")
        # Query the sources that might be this file. Compare its rows with what each has consumed.
        found = client.prepare(FindSources(location, origin.first_checksum))
        comparison = Comparison(
            {name: each for name, each in found.candidates.items() if each.origin}
        )
        comparison.add(*first)
        while not comparison.is_complete and (row := next(rows, None)):
            comparison.add(*row)
        name = choose(found, comparison.likenesses, found.at_location, origin, intent)
        if name:  # The file continues this source.
            source = found.candidates[name]
            starts_over = intent.is_new and source.taken == count
            if not starts_over:
                return cls(name, source, origin, found.sources_begun)
        return cls(short_name(f"set {path.name}"), Source(), origin, found.sources_begun)

    def claim(self, client: OperatorClient) -> str:
        """Register the file, or its new location. Returns the name of its source."""
        if self.progress.origin:
            request = ResumeSource(self.name, self.progress.position, self.origin)
            name = self.name if client.ask(NO_KEY, request).changed else ""
        else:
            name = client.ask(NO_KEY, BeginSource(self.name, self.origin, self.sources_begun)).name
        if not name:
            raise OperatorError(OVERTAKEN)
        return name
