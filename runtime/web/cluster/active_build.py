"""Follows the cluster to its active build of the app, from the sources that the log keeps.

A web server that was started with another `module:attribute` than the replicas keeps its own App,
since that may list other messages for browsers. The rules of access still come from the cluster
(policy.py).
"""

from pathlib import Path

from attrs import define, field

from ....actors.app import App
from ....actors.codec.message_sizes import batch_bytes
from ....actors.errors import DefinitionError
from ....actors.protocol.build_record import BuildRecord
from ....actors.protocol.rules import NEWEST
from ....actors.system_messages.access_requests import AccessRules
from ....actors.system_messages.system_requests import ReadIds
from ....actors.system_messages.web_requests import ReadBuild
from ...builds.app_build import build_of
from ...builds.build_loader import BuildLoader
from ...builds.source_archive import SourceArchive
from ...errors import OperatorError
from .cluster_calls import ClusterCalls

NAME_BYTES_MAX = 256


@define(eq=False)
class ActiveBuild:
    """Loads builds."""

    own: App
    """The App that the web server was started with."""
    name: str
    """`module:attribute` of the app that the web server was started with."""
    calls: ClusterCalls
    own_names: str = ""
    """The names of the web server's own build. If empty, they are computed from the files."""
    directory: Path | None = None
    other_app: str = field(default="", init=False)
    """The `module:attribute` of the replicas, if it is not that of the web server."""
    _knows_app: bool = field(default=False, init=False)
    """Whether the log has the active build's sources, and with them its `module:attribute`."""
    _has_listed_more: bool | None = field(default=None, init=False)
    """Whether the web server's App lists a message that the first build it met did not expose."""
    _loader: BuildLoader = field(init=False)

    def __attrs_post_init__(self) -> None:
        # The files may be replaced while the web server runs, so its own build is identified now.
        names = self.own_names or build_of(self.own, self.name.partition(":")[0]).text
        directory = self.directory or Path.cwd()
        self._loader = BuildLoader(self.own, BuildRecord(names, NEWEST), directory, self.name)

    async def load(self) -> App:
        """The App to serve now, with the ids of this cluster. Raises OperatorError if the active
        build cannot be imported."""
        app = await self._import()
        # The log assigns the ids of actors and messages. Ask for them in batches that fit a frame.
        names, ids = [*app.ids], dict[str, int]()
        batch_size = max(1, batch_bytes(self.calls.frame_bytes_max) // NAME_BYTES_MAX)
        for at in range(0, len(names), batch_size):
            _, answer = await self.calls.system_query(ReadIds(names[at : at + batch_size]))
            if answer is not None:
                ids |= answer.assigned
        try:
            return app.numbered(ids)
        except DefinitionError as error:
            raise OperatorError(f"{error}.") from None

    def has_own_list(self, app: App, rules: AccessRules | None) -> bool:
        """Whether the App that `load` has returned differs from that of the replicas.

        If the log has no sources, it does not name the replicas' App. The two then count as
        different if this App has listed a message that the cluster's first rules did not expose.
        """
        if self._has_listed_more is None and rules is not None:
            self._has_listed_more = not app.listed_web_ids.issubset(rules.exposed)
        return bool(self.other_app if self._knows_app else self._has_listed_more)

    async def _import(self) -> App:
        """Import the App of the active build. The web server's own App stands in if the log has no
        sources, or names another App."""
        record = await self._read()
        self.other_app = ""
        self._knows_app = record is not None and bool(record.sources)
        if record is None or not record.sources:
            return self.own
        if (name := SourceArchive.unpack(record.sources).app) != self.name:
            self.other_app = name
            return self.own
        try:
            return self._loader.load(record)
        finally:
            # Switch back to the web server's own modules, since the caller function must import
            # from the files and not from the log.
            self._loader.load(self._loader.offered)

    async def _read(self) -> BuildRecord | None:
        """Fetch the active build's record from the cluster, in parts."""
        record, build = b"", None
        while True:
            _, answer = await self.calls.system_query(ReadBuild(len(record)))
            if answer is None:
                return None
            if record and answer.build != build:
                record = b""  # Another upgrade came between two parts.
                continue
            record, build = record + answer.part, answer.build
            if len(record) >= answer.size:
                return BuildRecord.read(record)
