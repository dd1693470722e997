"""`leftfold export`: write a cluster's events, or its posts, to a stream (runtime/streams/).

A *post* is a message to another cluster. The *sink* is the stream, table or file that is written.
Each exporter has a named *hold* in the cluster, which keeps the events that it has not exported
yet, also between its runs.
"""

import re
import sys
from shlex import quote
from typing import Annotated

from cyclopts import Parameter

from ...actors.limits import HOLD_BYTES_MAX, NO_LIMIT, SECOND_NS
from ...actors.post import CLUSTER_NAME, CLUSTER_NAME_RULE, hold_name
from ...actors.system_messages.system_requests import NameCluster
from ...runtime.builds.load_app import load_app, load_function
from ...runtime.errors import OperatorError
from ...runtime.replica.config import MIB
from ...runtime.streams.address import refuse_password
from ...runtime.streams.exporter import Exporter
from ...runtime.streams.records import EventRecords, PostRecords, parse_position, position_text
from ...runtime.streams.stream import Sink, short_name, stream_at
from ..replicas.find_cluster import find_cluster
from ..terminal.option_ranges import between
from ..terminal.service import Service
from ..terminal.spellings import Directory

DAY_NS = 86_400 * SECOND_NS


def export(
    app: str,
    /,
    *,
    to: str,
    directory: Directory = None,
    connect: str | None = None,
    stream: Annotated[str, Parameter(name=["--stream", "--table"])] = "",
    format: str = "",
    posts_to: str = "",
    sender: Annotated[str, Parameter(name="--as")] = "",
    hold_mib: Annotated[int | None, between(1, HOLD_BYTES_MAX // MIB)] = None,
    hold_days: Annotated[float | None, between(0.001, 3_660)] = None,
    after: str = "",
    accept_gap: bool = False,
    once: bool = False,
    json: bool = False,
) -> int:
    """Export every event to a stream, a table or a file, exactly once and in order, until Ctrl-C.

    For a cluster with TLS or tokens, set LEFTFOLD_TLS_AUTHORITY and LEFTFOLD_TOKEN.

    Parameters
    ----------
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
    to
        nats://HOST, redis://HOST, postgresql://HOST/DATABASE, or the path of a file. $NAME is
        expanded from the environment, which keeps passwords off the command line.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    stream
        The name of the stream or table. Default: the App's `name` and `_events`, or `app_events`. For
        posts, it is `SENDER_to_RECEIVER`, with the clusters' names.
    format
        The function that formats each event, as module:function. It returns bytes, a string
        or any JSON value. If it returns None, the event is skipped.
    posts_to
        Export the posts (cross-shard messages) addressed to the named cluster, instead of events.
    sender
        With --posts-to: the name of this cluster, to which failed posts are returned.
    hold_mib
        Let the cluster drop unexported events once they exceed this many MiB. Posts are never dropped.
    hold_days
        Let the cluster drop unexported events after this many days without an exporter.
    after
        Skip the events up to this position, INDEX.ORDINAL.NUMBER.
    accept_gap
        Start even if events expired before they were exported, as for a first export of an older
        cluster. If the table or the file has been emptied, write all retained events again.
    once
        Exit when all events have been written.
    json
        Print each line of output as a JSON object.
    """
    loaded = load_app(app)
    try:
        position = parse_position(after or "0.0.0")
    except ValueError:
        raise OperatorError(f"--after {after}: write a position, as in 7.0.1.") from None
    if posts_to or sender:
        _check_posts(posts_to, sender, format)
        records, default = PostRecords(sender, posts_to), f"{sender}_to_{posts_to}"
    else:
        records = EventRecords(loaded, load_function(format, "--format") if format else None)
        default = re.sub(r"\W", "_", f"{loaded.name}_events", flags=re.ASCII)
    refuse_password(to)
    sink: Sink = stream_at(to, stream or default, for_posts=bool(posts_to))
    sys.set_int_max_str_digits(0)  # An event may hold an integer of any size.
    connect = find_cluster(directory, connect).awaited_address_list()
    with Service(connect, as_json=json, once=once) as service:
        exporter = Exporter(
            service.cluster,
            sink,
            records,
            hold_name(posts_to) if posts_to else short_name(sink.location),
            NO_LIMIT if hold_mib is None else hold_mib * MIB,
            NO_LIMIT if hold_days is None else round(hold_days * DAY_NS),
            position,
            accept_gap,
            once,
        )
        service.report("info", f"Exporting from {connect} to {sink.location}.")

        async def run() -> None:
            if sender:
                await service.cluster.ask_or_end(NameCluster(sender))
            await exporter.run()
            if not posts_to:
                service.report("info", _hold_note(exporter.hold_name))

        service.run(
            run,
            "{written} written, up to {position}.",
            lambda: {"written": exporter.written, "position": position_text(exporter.position)},
        )
    return 0


def _hold_note(name: str) -> str:
    return (
        "The cluster keeps later events in memory for the next run. If there is none, end that with "
        f"`leftfold streams --release {quote(name)}`."
    )


def _check_posts(posts_to: str, sender: str, format: str) -> None:
    if not (posts_to and sender):
        raise OperatorError("Name both clusters: --as THIS --posts-to OTHER.")
    if format:
        raise OperatorError("Posts have the format that the other cluster reads: drop --format.")
    for name in (posts_to, sender):
        if not CLUSTER_NAME.fullmatch(name):
            raise OperatorError(f"{name!r}: {CLUSTER_NAME_RULE}.")
