"""`leftfold import`: apply each row of a table, or each message of a stream, as a command.

There are two kinds of *source*. A stream, or a file of messages, is read as it is. A table
(--command) is first checked and converted to messages as a whole, so that a bad row is found before
anything is applied. The same `Importer` then applies either kind. A message that fails becomes a
*dead letter*, which is set aside in a file for `leftfold dead-letters`.
"""

import json as json_module
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ...actors.protocol.plain_text import one_line
from ...runtime.builds.load_app import load_app, load_function
from ...runtime.errors import OperatorError
from ...runtime.streams.address import refuse_password
from ...runtime.streams.dead_letter_file import DEFAULT_PATH, DeadLetterFile
from ...runtime.streams.importer import Importer
from ...runtime.streams.recognition import Intent
from ...runtime.streams.records import MessageReader
from ...runtime.streams.stream import short_name, stream_at
from ..input_files.columns import LastRow, TableOptions
from ..input_files.garbage import collect_rarely
from ..input_files.notation import DateOrder, DecimalSign, Percent
from ..input_files.table_messages import TableMessages, TableSource
from ..replicas.find_cluster import find_cluster
from ..terminal.plurals import counted
from ..terminal.progress_bar import progress
from ..terminal.service import Service
from ..terminal.spellings import Directory


def import_(
    app: str,
    /,
    *,
    address: Annotated[str, Parameter(name="--from")],
    directory: Directory = None,
    connect: str | None = None,
    command: str = "",
    key: str = "",
    column: tuple[str, ...] = (),
    ignore: tuple[str, ...] = (),
    encoding: str = "utf-8",
    decimal_sign: DecimalSign | None = None,
    date_order: DateOrder | None = None,
    percent: Percent | None = None,
    last_row: LastRow | None = None,
    allow_exponents: bool = False,
    dry_run: bool = False,
    stream: str = "",
    format: str = "",
    name: str = "",
    resume: bool = False,
    as_new: bool = False,
    accept_gap: bool = False,
    dead_letters: Path = DEFAULT_PATH,
    once: bool = False,
    json: bool = False,
) -> int:
    """Apply each row of a CSV file, or each message of a stream or a file, as a command, exactly once.

    With --command, the file is a table, and is checked as a whole first. Otherwise a message is a post
    from another cluster, or JSON: {"key": "ann", "message": "Account.deposit", "fields": {"cents": 5}}.
    To resume an import, run it again. With --command or --once, the exit code is 1 if dead letters
    are pending. For a cluster with TLS or tokens, set LEFTFOLD_TLS_AUTHORITY and LEFTFOLD_TOKEN.

    Parameters
    ----------
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
    address
        nats://HOST, redis://HOST, or the path of a file, which may be compressed. $NAME is expanded
        from the environment, which keeps passwords off the command line.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    command
        Read the file as CSV, and send this command for each row, as in Account.deposit. The columns
        are its arguments.
    key
        With --command: the column with the actors' keys. Default: `key`.
    column
        With --command: take an argument from a column of another name, as in `cents=Amount`. Repeat
        the option for several arguments.
    ignore
        With --command: leave out this column. Repeat the option for several columns.
    encoding
        With --command: the file's encoding, such as cp1252 or utf-16.
    decimal_sign
        With --command: the sign before a number's decimals, if the file does not show it.
    date_order
        With --command: whether 02/03/2026 has the day or the month first, if the file does not show it.
    percent
        With --command: whether 5% is the fraction 0.05 or the number 5.
    last_row
        With --command: whether the last row has data, or totals that are left out.
    allow_exponents
        With --command: accept values such as 1E+12, although a spreadsheet may have rounded them.
    dry_run
        With --command: only read the file, and show how it was understood.
    stream
        The name of the stream.
    format
        The function that converts a message's bytes to (key, command), as module:function. It
        returns `leftfold.streams.SKIP` to leave the message out; None makes it a dead letter.
    name
        Track the progress under this name, wherever the source is. A new name starts from the
        beginning. By default, a source is recognized by its location and its content.
    resume
        The source was imported before, from another path or server: go on where that has ended.
    as_new
        Apply the source from its beginning, although its content or its location is known.
    accept_gap
        Continue even if messages expired before they were imported.
    dead_letters
        Append failed messages to this file, which `leftfold dead-letters` reads.
    once
        Exit when all messages have been imported, instead of waiting for more.
    json
        Print each line of output as a JSON object.
    """
    intent = Intent(resume, as_new)
    options = TableOptions(
        encoding, decimal_sign, date_order, allow_exponents, last_row, ignore, percent
    )
    if name and (resume or as_new):
        raise OperatorError("--name says which source this is: leave out --resume and --as-new.")
    if command and (format or stream or "://" in address):
        raise OperatorError("--command reads a CSV file, and takes neither --format nor --stream.")
    if not command and (key or column or dry_run or options != TableOptions()):
        raise OperatorError("These options are for a CSV file: name its command with --command.")
    is_named_like_table = bool({".csv", ".tsv"} & set(Path(address.lower()).suffixes))
    if is_named_like_table and not (command or format):
        raise OperatorError(f"Name the command for the rows of {address}, with --command.")
    reader = MessageReader(load_app(app), load_function(format, "--format") if format else None)
    collect_rarely()
    if not command:
        refuse_password(address)
        source, rows = stream_at(address, stream, readable=True), 0
    else:
        source, table = _read_table(
            Path(address), options, reader, command, key, _columns_by_argument(column), as_json=json
        )
        if dry_run:
            _show_table(table, as_json=json)
            return 0
        rows = table.rows
        once = True  # Unlike a stream, a table gets no further rows to wait for.
    connect = find_cluster(directory, connect).awaited_address_list()
    with Service(connect, as_json=json, once=once) as service:
        letters = DeadLetterFile(dead_letters)
        importer = Importer(
            service.cluster, source, reader, short_name(name), accept_gap, once, letters, intent
        )
        service.report("info", f"Importing from {source.location} to {connect}.")
        _run(service, importer, rows)
    if once and importer.pending_dead_letters:
        raise OperatorError(
            f"Not applied: {counted(importer.pending_dead_letters, 'dead letter')}, kept in "
            f"{dead_letters}. `leftfold dead-letters` lists and retries them."
        )
    return 0


def _columns_by_argument(options: tuple[str, ...]) -> dict[str, str]:
    columns: dict[str, str] = {}
    for option in options:
        argument, _, name = (part.strip() for part in option.partition("="))
        if not (argument and name):
            raise OperatorError(
                f"--column takes ARGUMENT=COLUMN, such as cents=Amount, not {option!r}."
            )
        if columns.setdefault(argument, name) != name:
            raise OperatorError(f"--column gives {argument} two columns: keep one.")
    return columns


def _read_table(
    path: Path,
    options: TableOptions,
    reader: MessageReader,
    command: str,
    key: str,
    columns: dict[str, str],
    *,
    as_json: bool,
) -> tuple[TableSource, TableMessages]:
    try:
        route = reader.route_named(command)
    except ValueError:
        raise OperatorError(
            f"The app has no command {command}: name one of {', '.join(reader.names)}."
        ) from None
    if key and route.actor.is_keyless:
        raise OperatorError(f"{command} is a function, and takes no --key.")
    source, file = TableSource(path, route.message.__name__), options.open(path)
    table = TableMessages(file, options, reader, route, key or "key", columns)
    with progress(f"checking {path}", file.size(), "bytes", as_json=as_json) as advance:
        table.write(source.spool, advance)
    return source, table


def _show_table(table: TableMessages, *, as_json: bool) -> None:
    roles = table.column_roles()
    if as_json:
        examples = {line: json_module.loads(text) for line, text in table.examples}
        report = {"rows": table.rows, "notation": table.notation(), "columns": roles}
        print(json_module.dumps(report | {"examples": examples}))
        return
    lines = [
        f"{counted(table.rows, 'row')} in {table.file.path}: {table.notation()}",
        *(f"  {name}: {role}" for name, role in roles.items()),
        *(f"line {line}: {text}" for line, text in table.examples),
        "Nothing was changed.",
    ]
    print(*map(one_line, lines), sep="\n")


def _run(service: Service, importer: Importer, rows: int) -> None:
    """Run the importer, and show its progress. `rows` is the number of rows if the source is a
    table, and otherwise 0."""
    with progress("importing", rows, "rows", as_json=service.as_json) as advance:
        if rows:
            importer.advance = advance
        # Only a --format function, which is `read.parse`, can skip messages.
        skips = "" if importer.read.parse is None else " and {skipped} skipped"
        service.run(
            importer.run,
            "{taken} imported, {set_aside} of them dead-lettered" + skips + ".",
            lambda: {
                "taken": importer.taken,
                "set_aside": importer.set_aside,
                "skipped": importer.skipped,
            },
        )
