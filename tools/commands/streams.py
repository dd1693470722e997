"""`leftfold streams`: show the progress of exports and imports; release a hold; forget a source.

An exporter writes the cluster's events, or its *posts*, to another system. A post is a message for
another cluster, which the help below calls a cross-shard message. A *hold* makes the cluster keep
whatever one exporter has not written yet. A *source* is the cluster's record of how far one import
has come.
"""

import json as json_module
import sys

import msgspec

from ...actors.machine_state.retained_events import Position
from ...actors.post import is_hold_of_posts, posts_in
from ...actors.protocol.error_texts import explained_dead_letter
from ...actors.protocol.plain_text import one_line
from ...actors.protocol.slot_layout import events_of
from ...actors.system_messages.system_requests import (
    NO_KEY,
    ForgetSource,
    NameCluster,
    ReadEvents,
    ReadOverview,
    ReadSource,
    ReleaseHold,
)
from ...runtime.errors import OperatorError
from ...runtime.streams.records import position_text
from ..replicas.find_cluster import find_cluster
from ..replicas.overview_text import overview_fields, overview_lines
from ..replicas.system_client import (
    SystemClient,
    system_client,
)
from ..terminal.plurals import counted
from ..terminal.progress_bar import progress
from ..terminal.spellings import Directory


def streams(
    *,
    directory: Directory = None,
    connect: str | None = None,
    release: str = "",
    forget: str = "",
    rename: str = "",
    drop_posts: bool = False,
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
        Forget the progress of the import with this name. Its next run starts from the beginning.
    rename
        Correct the name that `export --as` has given this cluster.
    drop_posts
        With --release: discard any cross-shard messages that are still waiting for that exporter.
        They are neither delivered nor returned to their senders.
    json
        Print one JSON object.
    """
    if drop_posts and not release:
        raise OperatorError("--drop-posts needs --release, with the name of a hold.")
    connect = find_cluster(directory, connect).address_list(
        changes=bool(release or forget or rename)
    )
    with system_client(connect) as client:
        if release:
            _release(client, release, drop_posts=drop_posts)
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
    lines = overview_lines(overview | {"effects": 0})  # Effects are not this command's concern.
    print("\n".join(lines) or "There are no holds and no sources.")
    for name, source in sources.items():
        # The overview has already shown the last dead letter, so a single one needs no list.
        if len(source.dead_letters) > 1:
            print(f"dead letters from {name!r}:")
            for letter in source.dead_letters:
                print(f"    {letter.position}: {one_line(explained_dead_letter(letter.reason))}")
    return 0


def _release(client: SystemClient, name: str, *, drop_posts: bool) -> None:
    """Release a hold. If it keeps posts to another cluster that have not been sent, this needs
    `drop_posts`, since they are then lost."""
    overview = client.query(NO_KEY, ReadOverview())
    hold = overview.holds.get(name)
    if hold is None:
        raise OperatorError(f"There is no hold {name!r}: see `leftfold streams`.")
    if not is_hold_of_posts(name):
        client.ask(NO_KEY, ReleaseHold(name))
        return
    count, counted_up_to = _count_posts(client, name, hold.position, overview.held_bytes[name])
    loss = f"{counted(count, 'unsent post')} after {position_text(hold.position)}"
    # The cluster keeps nothing up to `floor`, so any posts between the hold and there are
    # uncounted.
    has_gap = hold.position < overview.floor
    if has_gap:
        loss += f", besides any up to {position_text(overview.floor)}, which are no longer kept"
    if (count or has_gap) and not drop_posts:
        raise OperatorError(
            f"The hold {name!r} has {loss}. Released posts are neither delivered nor returned. "
            "Export them first; a new stream uses this same hold. To lose them, add --drop-posts."
        )
    # Without --drop-posts, the request names the position up to which no posts were found. The
    # cluster then keeps the hold if a post has arrived since.
    client.ask(NO_KEY, ReleaseHold(name, None if drop_posts else counted_up_to))
    if count or has_gap:
        print(f"leftfold: Gave up {loss}.", file=sys.stderr)


def _count_posts(
    client: SystemClient, hold: str, position: Position, held_bytes: int
) -> tuple[int, Position]:
    """Return how many posts of a hold follow a position, and up to where they were counted. It reads
    only what was held at the start, since a busy cluster's events never end."""
    count = read_bytes = 0
    with progress("looking for posts", held_bytes, "bytes") as advance:
        while read_bytes < held_bytes:
            run = client.query(NO_KEY, ReadEvents(position, private=True)).run
            if not run:
                break
            events = list(events_of(run))
            count += sum(1 for _ in posts_in(events, hold))
            position = events[-1].position
            read_bytes += len(run)
            advance(read_bytes)
    return count, position
