"""`leftfold dead-letters`: list the imported messages that failed; retry or discard them.

A *source* is a file or a stream that `leftfold import` reads. A message from it that fails is *set
aside* as a *dead letter*, which is *pending* until it is retried or discarded. The cluster counts
each source's dead letters, and the importer stores the messages themselves in a file. So listing
and retrying need both the cluster and that file.
"""

import sys
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter

from ...actors.protocol.error_texts import explained_dead_letter
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.system_requests import (
    NO_KEY,
    DiscardDeadLetters,
    ReadOverview,
    ReadSource,
    SourceState,
)
from ...runtime.builds.load_app import load_app, load_function
from ...runtime.errors import OperatorError
from ...runtime.streams.dead_letter_file import DEFAULT_PATH, DeadLetterFile
from ...runtime.streams.dead_letters import Retrier, waiting
from ...runtime.streams.records import MessageReader
from ..replicas.find_cluster import find_cluster
from ..replicas.system_client import system_client
from ..terminal.option_ranges import between
from ..terminal.service import Service
from ..terminal.spellings import Directory


def dead_letters(
    *,
    directory: Directory = None,
    connect: str | None = None,
    file: Annotated[Path, Parameter(name=["--file", "--dead-letters"])] = DEFAULT_PATH,
    name: str = "",
    retry: str = "",
    format: str = "",
    discard: Annotated[int | None, between(1, 1 << 62)] = None,
    json: bool = False,
) -> int:
    """List the imported messages that failed and are still pending; retry or discard them.

    A retry applies each once, in order. One that fails again becomes a new dead letter, and the
    exit code is 1. To correct a message, edit its `data` in the file first.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    file
        The file in which `leftfold import` stored the failed messages.
    name
        The import source, as `leftfold streams` shows it. Required with --retry or --discard if
        several sources have dead letters.
    retry
        Retry the dead letters. Pass your app to this option, as module:attribute.
    format
        With --retry: the --format that `leftfold import` used.
    discard
        Discard the pending dead letters up to the one with this number. They stay in --file.
    json
        Print one JSON object per line.
    """
    if retry and discard:
        raise OperatorError("Give either --retry or --discard.")
    if format and not retry:
        raise OperatorError("--format only applies to --retry: pass that too.")
    connect = find_cluster(directory, connect).address_list(changes=bool(retry or discard))
    with system_client(connect) as client:
        names = [*client.query(NO_KEY, ReadOverview()).sources]
        if name and name not in names:
            raise OperatorError(f"There is no source {name!r}: see `leftfold streams`.")
        chosen = [name] if name else names
        states = {source: client.query(NO_KEY, ReadSource(source)) for source in chosen}
        # Keep only the sources that have pending dead letters.
        states = {source: state for source, state in states.items() if _pending_count(state)}
        if (retry or discard) and len(states) > 1:
            raise OperatorError(f"Choose a source with --name: {', '.join(map(repr, states))}.")
        if discard:
            for source, state in states.items():  # There is at most one source.
                assert state.tracking is not None
                client.ask(NO_KEY, DiscardDeadLetters(source, state.tracking.series, discard))
                left = _pending_count(client.query(NO_KEY, ReadSource(source)))
                counts = {"discarded": _pending_count(state) - left, "waiting": left}
                text = "{discarded} discarded, {waiting} pending.".format(**counts)
                print(msgspec.json.encode(counts).decode() if json else text)
    if not states and not json:
        print("No dead letters are pending.")
    if discard or not states:
        return 0
    if retry:
        reader = MessageReader(
            load_app(retry), load_function(format, "--format") if format else None
        )
        return _retry(connect, DeadLetterFile(file), reader, next(iter(states)), as_json=json)
    missing = [_list(DeadLetterFile(file), *source, as_json=json) for source in states.items()]
    return int(any(missing))


def _pending_count(state: SourceState) -> int:
    """Return how many of a source's messages were set aside and not retried since, or 0 if the
    source does not track that."""
    return 0 if state.tracking is None else state.source.set_aside - state.tracking.retried


def _list(file: DeadLetterFile, name: str, state: SourceState, *, as_json: bool) -> int:
    """Print the pending dead letters, and return how many are missing from the file."""
    missing = _pending_count(state)
    if not as_json:
        print(f"{name!r}: {missing} pending")
    for letter in waiting(file, name, state):
        missing -= 1
        if as_json:
            print(msgspec.json.encode(letter).decode())
        else:
            reason = one_line(explained_dead_letter(letter.reason))
            print(f"    {letter.number}: message {letter.position}: {reason}")
    if missing:
        print(
            f"leftfold: {missing} dead letters of {name!r} are not in {file.path}: name the "
            "importer's file with --file, or start the importer if it has crashed.",
            file=sys.stderr,
        )
    return missing


def _retry(
    connect: str, file: DeadLetterFile, reader: MessageReader, name: str, *, as_json: bool
) -> int:
    with Service(connect, as_json=as_json, once=True) as service:
        retrier = Retrier(service.cluster, file, reader, name)
        service.report("info", f"Retrying the dead letters of {name!r} in {file.path}.")
        service.run(
            retrier.run,
            "{retried} retried, {failed} of them failed again.",
            lambda: {"retried": retrier.retried, "failed": retrier.failed},
        )
    return int(retrier.failed > 0)
