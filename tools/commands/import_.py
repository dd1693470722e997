"""`leftfold import`: apply each message of a stream as a command (runtime/streams/)."""

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ...runtime.builds.load_app import load_app, load_function
from ...runtime.streams.dead_letter_file import DEFAULT_PATH, DeadLetterFile
from ...runtime.streams.importer import Importer
from ...runtime.streams.records import MessageReader
from ...runtime.streams.stream import Source, short_name, stream_at
from ..replicas.find_cluster import find_cluster
from ..terminal.service import Service
from ..terminal.spellings import Directory


def import_(
    app: str,
    /,
    *,
    address: Annotated[str, Parameter(name="--from")],
    directory: Directory = None,
    connect: str | None = None,
    stream: str = "",
    format: str = "",
    name: str = "",
    accept_gap: bool = False,
    dead_letters: Path = DEFAULT_PATH,
    once: bool = False,
    json: bool = False,
) -> int:
    """Apply each message of a stream or a file as a command, exactly once, until Ctrl-C.

    A message is a post from another cluster, or JSON: {"key": "ann", "message": "Move", "fields":
    {"cents": 5}}. For a cluster with TLS or tokens, set LEFTFOLD_TLS_AUTHORITY and LEFTFOLD_TOKEN.

    Parameters
    ----------
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
    address
        nats://HOST, redis://HOST, or the path of a file. $NAME is expanded from the environment,
        which keeps passwords off the command line.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    stream
        The name of the stream.
    format
        The function that converts a message's bytes to (key, command), as module:function.
    name
        The name under which the cluster tracks this import's progress; a new name starts from the
        beginning. The default is derived from the source's type and name.
    accept_gap
        Continue even if messages expired before they were imported.
    dead_letters
        Append failed messages to this file, which `leftfold dead-letters` reads.
    once
        Exit when all messages have been imported.
    json
        Print each line of output as a JSON object.
    """
    reader = MessageReader(load_app(app), load_function(format, "--format") if format else None)
    source: Source = stream_at(address, stream, readable=True)
    connect = find_cluster(directory, connect).awaited_address_list()
    with Service(connect, as_json=json, once=once) as service:
        name = short_name(name or source.name)
        importer = Importer(
            service.cluster, source, reader, name, accept_gap, once, DeadLetterFile(dead_letters)
        )
        service.report("info", f"Importing from {source.location} to {connect}, as {name!r}.")
        service.run(
            importer.run,
            "{taken} imported, {set_aside} of them dead-lettered.",
            lambda: {"taken": importer.taken, "set_aside": importer.set_aside},
        )
    return 0
