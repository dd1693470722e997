"""`leftfold streams`: show the progress of exports and imports; release a hold; forget a source."""

import json as json_module

import msgspec

from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.system_requests import (
    NO_KEY,
    ForgetSource,
    NameCluster,
    ReadOverview,
    ReadSource,
    ReleaseHold,
)
from ...runtime.errors import OperatorError
from ..replicas.find_cluster import find_cluster
from ..replicas.system_client import (
    overview_fields,
    overview_lines,
    system_client,
)
from ..terminal.spellings import Directory


def streams(
    *,
    directory: Directory = None,
    connect: str | None = None,
    release: str = "",
    forget: str = "",
    rename: str = "",
    json: bool = False,
) -> int:
    """Show exporters' retention holds, importers' sources, and dead-lettered messages.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    release
        Release the retention hold with this name, so that no more events are kept for its exporter.
    forget
        Forget the progress of the source with this name. Importing it again starts from the
        beginning.
    rename
        Correct the name that `export --as` has given this cluster.
    json
        Print one JSON object.
    """
    connect = find_cluster(directory, connect).address_list(
        changes=bool(release or forget or rename)
    )
    with system_client(connect) as client:
        if release and not client.ask(NO_KEY, ReleaseHold(release)).changed:
            raise OperatorError(f"There is no hold {release!r}: see `leftfold streams`.")
        if forget and not client.ask(NO_KEY, ForgetSource(forget)).changed:
            raise OperatorError(f"There is no source {forget!r}: see `leftfold streams`.")
        if rename:
            client.ask(NO_KEY, NameCluster(rename, rename=True))
        overview = overview_fields(client.query(NO_KEY, ReadOverview()))
        sources = {
            name: client.query(NO_KEY, ReadSource(name)).source for name in overview["sources"]
        }
    if json:
        report = {"holds": overview["holds"], "sources": msgspec.to_builtins(sources)}
        print(json_module.dumps(report, indent=2))
        return 0
    print(
        "\n".join(overview_lines(overview | {"effects": 0})) or "There are no holds and no sources."
    )
    for name, source in sources.items():
        if len(source.dead_letters) > 1:
            print(f"dead letters from {name!r}:")
            for letter in source.dead_letters:
                print(f"    {letter.position}: {one_line(letter.reason)}")
    return 0
