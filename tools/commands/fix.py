"""`leftfold fix`: accept FIX 4.4 connections for an app, as a client of its cluster (runtime/fix/)."""

import asyncio
import contextlib
import json as json_module
import time
from pathlib import Path
from typing import Annotated

from ...actors.errors import DefinitionError
from ...runtime.client.transport.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.fix.config import DEFAULT_FIX_PORT, MESSAGE_LOG_DAYS, FixConfig, FixLimits
from ...runtime.metrics.server_metrics import FIX, ServerMetrics
from ...runtime.replica.host_address import address_text
from ...runtime.replica.reporting import reporting
from ...shm import die_with_parent
from ..replicas.find_cluster import find_cluster
from ..replicas.fix_record import RECORD_S, FixRecord
from ..replicas.sidecar import with_heartbeat
from ..replicas.sidecar_code import sidecar_code
from ..terminal.log_lines import time_text
from ..terminal.option_ranges import Pid, Port, between
from ..terminal.servers import fastest_loop, raise_file_limit
from ..terminal.sigterm import run_until_sigterm
from ..terminal.spellings import Directory
lazy from ...runtime.fix.process import Acceptor
lazy from ..replicas.fix_sessions import print_sessions

LIMITS = FixLimits()
Limit = Annotated[int, between(1, 1_000_000)]


def fix(
    app: str,
    /,
    *,
    directory: Directory = None,
    connect: str | None = None,
    comp_id: str = "VENUE",
    host: str = "127.0.0.1",
    port: Port = DEFAULT_FIX_PORT,
    members: Path | None = None,
    dictionary: Path | None = None,
    grace_s: Annotated[float, between(0.1, 3_600)] = 5.0,
    tls_certificate: str = "",
    tls_key: str = "",
    tls_client_authority: str = "",
    insecure_i_know: bool = False,
    message_log: Path | None = None,
    message_log_days: Annotated[float, between(0.01, 36_500)] = MESSAGE_LOG_DAYS,
    connections: Limit = LIMITS.connections_max,
    rate: Limit = LIMITS.messages_per_s_max,
    sessions: bool = False,
    report_to: Path | None = None,
    config: Path | None = None,
    json: bool = False,
    end_with: Pid = None,
) -> None:
    """Accept FIX 4.4 connections for an app, until Ctrl-C.

    Any number of acceptors can serve one cluster. Every option can also be set under [fix] in
    leftfold.toml. For a cluster with TLS or tokens, set LEFTFOLD_TLS_AUTHORITY and LEFTFOLD_TOKEN.

    Parameters
    ----------
    app
        The app as module:attribute. It must have a subclass of `fix.Session`.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    comp_id
        The venue's CompID, which members send as TargetCompID.
    host
        The address to listen on for members.
    port
        The port to listen on for members; 0 picks a free one.
    members
        A TOML file with each member's CompID and password, reloaded when it changes. Without it,
        anybody on this machine may log on.
    dictionary
        Also validate messages against this data dictionary, in QuickFIX's XML format.
    grace_s
        If this acceptor is silent for this long, the cluster disconnects the acceptor's FIX
        members.
    tls_certificate
        PEM file with the certificate and chain that the acceptor presents to FIX members. A renewed
        file is reloaded without a restart.
    tls_key
        PEM file with the private key of that certificate.
    tls_client_authority
        PEM file with the CAs that issue members' certificates. Every member must then present a
        certificate. The name on it must match the member's CompID, or the member's `certificate`
        setting in the members file.
    insecure_i_know
        Serve other machines without TLS. Anyone in between can then read or alter the traffic.
    message_log
        Log all incoming and outgoing messages in this directory, with passwords masked.
    message_log_days
        How many days to keep the --message-log files.
    connections
        The maximum number of connections.
    rate
        The maximum messages per second from one member. A faster member is throttled.
    sessions
        List the FIX sessions with their sequence numbers, and exit.
    report_to
        Show this acceptor in the `status` and `metrics` of the replica with the given data
        directory.
    config
        The config file. Default: LEFTFOLD_CONFIG, or leftfold.toml if it exists.
    json
        Print the events "ready", "logon", "logout", "info", "notice", "warning" and "stopped" as
        JSON lines on stdout.
    """
    target = find_cluster(directory, connect, config)
    if sessions:
        return print_sessions(
            sidecar_code().load_app(app, config), target.address_list(), json=json
        )
    connect = target.awaited_address_list()
    if end_with is not None:
        die_with_parent(end_with)
    if report_to is not None and not report_to.is_dir():
        raise OperatorError(
            f"There is no directory {report_to}: name a replica's with --report-to."
        )
    metrics = ServerMetrics.reporting_to(report_to, FIX)
    options = FixConfig(
        connect=connect,
        comp_id=comp_id,
        host=host,
        port=port,
        members=members,
        dictionary=dictionary,
        grace_s=grace_s,
        tls_certificate=tls_certificate,
        tls_key=tls_key,
        tls_client_authority=tls_client_authority,
        insecure=insecure_i_know,
        message_log=message_log,
        message_log_days=message_log_days,
        credentials=Credentials.from_environment(),
        limits=FixLimits(connections_max=connections, messages_per_s_max=rate),
    )

    def report(event: str, sentence: str, **fields: object) -> None:
        record = {"event": event, "time": time_text(time.time()), "sentence": sentence, **fields}
        with reporting("A line of output"), contextlib.suppress(OSError):  # Closed or full.
            print(json_module.dumps(record) if json else sentence, flush=True)

    try:
        acceptor = Acceptor(options, sidecar_code().load_app(app, config), report, metrics)
    except DefinitionError as error:
        raise OperatorError(f"{error}.") from None
    # This list only keeps the task alive, since the event loop refers to it weakly.
    recorders: list[asyncio.Task[None]] = []

    def ready(host: str, port: int) -> None:
        address = address_text((host, port))
        report("ready", f"Ready on {address} as {comp_id}, for {connect}.", address=[host, port])
        if report_to is not None:
            recorders.append(asyncio.create_task(_keep_record(acceptor, address, report_to)))

    raise_file_limit()
    try:
        run_until_sigterm(with_heartbeat(acceptor.run(ready)), fastest_loop())
    except KeyboardInterrupt:
        report("stopped", "Stopped.")


async def _keep_record(acceptor: Acceptor, address: str, directory: Path) -> None:
    """Save the acceptor's state at intervals, for `leftfold status`. The last record has the time
    0, which means that the acceptor has stopped."""

    def save(written_s: float) -> None:
        record = FixRecord(written_s, address, acceptor.logged_on_members(), {**acceptor.counters})
        with contextlib.suppress(OSError):  # A full disk must not disconnect the members.
            record.save(directory)

    try:
        while True:
            save(time.time())
            await asyncio.sleep(RECORD_S)
    finally:
        save(0)
