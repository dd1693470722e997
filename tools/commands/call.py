"""`leftfold call`: sends one command or query, whose types the cluster supplies.

Only a method that takes a pydantic class needs the app's code, since its validators run here.

The cluster first turns the typed words into an encoded command (`PrepareCall`). `call` then takes
one of four routes: it lists methods if the words name none, starts a job for --each, runs a query,
or sends the command.
"""

import json as json_module
from collections.abc import Generator
from contextlib import contextmanager, suppress
from itertools import groupby
from typing import Annotated

import attrs
from cyclopts import Parameter

from ...actors.protocol.client_errors import Forbidden
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.job_requests import StartJob
from ...actors.system_messages.operator_requests import (
    CallAsOperator,
    ListMethods,
    MethodRow,
    PrepareCall,
    PreparedCall,
    ShowReply,
)
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.errors import OperatorError
from ...runtime.replica.identity import load_identity
from ...runtime.replica.settings_file import SettingsFile
from ..replicas.find_cluster import Target, find_cluster
from ..replicas.operator_client import (
    OperatorClient,
    attribution,
    operator_client,
    print_json,
    reading_typed_text,
)
from ..terminal.spellings import Directory
lazy from ...actors.machine.requests.terminal_queries import with_arguments
lazy from ...runtime.builds.load_app import load_app


def call(
    *words: Annotated[str, Parameter(name="CLASS KEY METHOD NAME=VALUE")],
    directory: Directory = None,
    connect: str | None = None,
    app: str | None = None,
    caller: str = "",
    each: bool = False,
    reason: str = "",
    json: bool = False,
) -> None:
    """Send a command or a query to an actor, and print its reply as JSON.

    `leftfold call Account alice deposit cents=100` calls a method, and `leftfold call transfer
    cents=5` a function. Without a method, it lists those of the class, or of the whole app.
    Values are JSON as `leftfold state` prints it; a string needs no quotes.

    If the method takes a pydantic model, this command imports the app and runs the validators.
    An internal command and `--each` need an operator's token and `--reason`.

    Parameters
    ----------
    words
        The actor's class and key, the method, and its arguments, by name or in order.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    app
        The app to import for a pydantic model, as module:attribute. Default: that of the data
        directory, or else of the project.
    caller
        The user to call as, for `allow=` checks and `context.caller`.
    each
        Start a job that sends the command to every actor of the class; leave out the key.
    reason
        Your reason for running this command. The log and the audit file keep it, with your login
        name.
    json
        Print the reply as one line of JSON. When listing methods, print the list as JSON.
    """
    target = find_cluster(directory, connect)
    with operator_client(target.address_list(changes=True)) as client, _suggesting_caller(caller):
        prepared = client.prepare(PrepareCall([*words], has_key=not each, builds_models=True))
        if prepared.unbuilt_arguments is not None:
            prepared = _validated(prepared, app or _app_name(target))
        # The words name no method. `prepared.method` then holds the class that they name, if any.
        if prepared.command is None:
            _list(_methods(client, prepared.method), json)
        elif each:
            id = _start_job(client, prepared, caller, reason)
            print(
                json_module.dumps({"job": id})
                if json
                else f"Started job {id}: `leftfold jobs --wait {id}` follows it."
            )
        elif prepared.is_query:
            print_json(client.query_encoded(prepared.command, caller), is_compact=json)
        else:
            client.print_reply(_send(client, prepared, caller, reason), is_compact=json)


def _app_name(target: Target) -> str:
    """Return the name of the cluster's app, or "" if nothing on this machine has it."""
    if not target.connect:
        with suppress(OperatorError):
            return load_identity(target.one_replica().directory).app
    return str(SettingsFile.find().table("run").get("app", ""))


def _validated(prepared: PreparedCall, app_name: str) -> PreparedCall:
    """Build the arguments of a method that takes a pydantic class."""
    need = f"{prepared.method} takes a pydantic class, whose validators run in this command"
    if not app_name:
        raise OperatorError(f"{need}: name the app, as in --app shop:app.")
    try:
        app = load_app(app_name)
    except OperatorError as error:
        raise OperatorError(f"{need}, so run it in the app's directory. {error}") from None
    with reading_typed_text():
        return with_arguments(prepared, app)


@contextmanager
def _suggesting_caller(caller: str) -> Generator[None]:
    """Suggest --caller if a call without a caller is refused, since most guards refuse such a
    call."""
    try:
        yield
    except Forbidden as refusal:
        if caller:
            raise
        reason = str(refusal).rstrip(".")
        raise OperatorError(f"{reason}. To call as a user, add --caller NAME.") from None


def _start_job(client: OperatorClient, prepared: PreparedCall, caller: str, reason: str) -> int:
    command = prepared.command
    assert command is not None
    if prepared.is_query or caller:
        raise OperatorError("--each takes a command, and no --caller.")
    if not reason:
        raise OperatorError("Say why you start this job, with --reason.")
    why = attribution(f"job {prepared.method}", reason)
    request = StartJob(command.message_id, command.version, command.body, why)
    return client.ask(NO_KEY, request).progress.id


def _send(client: OperatorClient, prepared: PreparedCall, caller: str, reason: str) -> ShowReply:
    """Send the command. With a reason, it is sent as an operator's call, which records who made it
    and why. An internal command can be sent only that way."""
    assert prepared.command is not None
    if prepared.is_internal and not reason:
        raise OperatorError(f"{prepared.method} is internal: say why you call it, with --reason.")
    if reason:
        why = attribution(f"call {prepared.method}", reason)
        return client.send_wrapped(CallAsOperator(why, caller, prepared.command))
    return client.send_encoded(prepared.command, caller)


def _methods(client: OperatorClient, actor: str) -> list[MethodRow]:
    rows: list[MethodRow] = []
    while True:
        page = client.query(NO_KEY, ListMethods(actor, len(rows)))
        rows += page.rows
        if len(rows) >= page.total:
            return rows


def _list(rows: list[MethodRow], as_json: bool) -> None:
    if as_json:
        print(json_module.dumps([*map(attrs.asdict, rows)], indent=2))
        return
    for actor, methods in groupby(rows, lambda row: row.actor):
        print(one_line(actor) or "Functions")
        for row in methods:
            print(f"  {row.kind:<8}  {one_line(row.name + row.signature)}")
            if row.summary:
                print(f"{'':<14}{one_line(row.summary)}")
