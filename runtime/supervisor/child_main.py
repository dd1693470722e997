"""The main function of gateway, consensus, journal and logic.

These are the four processes of a replica. The *gateway* owns the sockets, *consensus* runs Raft,
the *journal* writes the log to disk, and *logic* runs the app's actors. They talk through *rings*,
which are queues in shared memory. Each start of the four is a *generation*.

Each process maps only the rings of its role, reports that to the supervisor, and runs until it is
told to stop. If an operator must fix something, the process reports a message and exits; a bug
makes it exit with a traceback.

Only the gateway handles SIGTERM: it drains. All four ignore SIGINT, which only the supervisor
handles. If the supervisor dies, the kernel kills all four.
"""

import contextlib
import faulthandler
import gc
import json
import os
import random
import signal
import socket
import traceback
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

from attrs import asdict, define
from setproctitle import setproctitle

from ...actors.codec.json_values import STATE, encode_json
from ...actors.limits import Limits
from ...shm import Counters, ShmError
from ..errors import EXIT_JOURNAL_FAILED, EXIT_OUT_OF_MEMORY, JournalFailed, OperatorError
from ..metrics import recording
from ..replica import duty_cycle, shared_memory
from ..replica.clock import Clock
from ..replica.config import NS_PER_S, GatewayLimits, ReplicaConfig
from ..replica.identity import Identity, load_identity
from ..replica.installed import installation
from ..replica.placement import SHARED, is_local, spin_ns
from ..replica.reporting import reporting
from ..replica.running_command import PID, RunningCommand
from ..replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC
from ..replica.wiring import Wiring
from .offered_build import CodeChanged, StartedBuild, import_app, load_build
lazy from ...actors.checks.notices.app_warnings import Listener
lazy from ...actors.determinism.python_versions import untested
lazy from ...actors.machine.self_test import check_interpreter
lazy from ...raft import Role
lazy from ..consensus.fast_path.switch import FastPath
lazy from ..consensus.startup import start_consensus
lazy from ..gateway import process as gateway
lazy from ..gateway.listeners import listen, listen_address, require_certificates
lazy from ..gateway.local_users import is_own_user
lazy from ..gateway.peers.handshake import RAFT_LINK, Hello
lazy from ..gateway.peers.links import Peers
lazy from ..gateway.peers.origin import require_origin_ended
lazy from ..gateway.python_sockets import PythonSockets
lazy from ..gateway.resp.command_table import CommandTable
lazy from ..gateway.tls import require_security
lazy from ..gateway.tls_renewal import Certificates
lazy from ..gateway.tokens import Tokens
lazy from ..journal.segments import Disk
lazy from ..journal.startup import start_journal
lazy from ..logic.forked_child import ForkedChild
lazy from ..logic.handler_logs import HandlerLogs, show_all_levels
lazy from ..logic.muting import muted
lazy from ..logic.replay_output import ReplayOutput
lazy from ..logic.startup import start_logic
lazy from ..protocol.member_proof import MemberKeys
lazy from ..replica.environment import INSTRUMENTED
lazy from ..replica.host_address import address_text, host_of, is_numeric, is_unspecified
lazy from ..replica.member_key_file import load_member_keys
lazy from ..replica.token_file import unnamed
lazy from ..trackers.outlets import muted_outlets
lazy from ..trackers.sentry_scopes import HandlerScopes

EXIT_OPERATOR = 65
"""The exit status for a problem that an operator must fix."""


@define
class ProcessContext:
    """What the supervisor passes to a process, and a pipe for reports to the supervisor."""

    config: ReplicaConfig
    identity: Identity
    generation: int
    reports: int
    eventfd: int
    memory: dict[str, int]
    """The descriptors of this process's shared memory."""
    position: int
    """The descriptor of the shared memory that shows which command logic is running."""
    port: int
    resp_port: int | None
    snapshot_socket: int
    """This process's end of the socket between logic's children and the journal. It is -1 in
    gateway and consensus."""
    crashed_queries: list[str]
    """The fingerprints of the queries that have crashed earlier logic processes."""
    started: StartedBuild | None
    """The build of the app that an earlier start of the four processes has loaded, if one got that
    far."""

    def running_command(self) -> RunningCommand:
        """Map the shared memory that shows which command logic is running."""
        return RunningCommand.open(Path(f"/proc/self/fd/{self.position}"))

    def report(self, fields: dict[str, Any]) -> None:
        """Send the supervisor a report: one line of JSON."""
        with reporting("A report to the supervisor"):
            unwritten = encode_json(fields, STATE) + b"\n"
            while unwritten:  # A signal cuts a long write short.
                unwritten = unwritten[os.write(self.reports, unwritten) :]


def main(role: str, spec: dict[str, Any]) -> int:
    """Run one process of a replica."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    config = ReplicaConfig.from_json(json.dumps(spec["config"]))
    setproctitle(f"leftfold: {role} {_printable(config.directory)}")
    context = ProcessContext(
        config,
        load_identity(config.directory),
        spec["generation"],
        spec["reports"],
        spec["eventfd"],
        spec["memory"],
        spec["position"],
        spec["port"],
        spec["resp_port"],
        spec["snapshot_socket"],
        spec["crashed_queries"],
        StartedBuild(**spec["started"]) if spec["started"] else None,
    )
    try:
        return RUN[role](context)
    except OperatorError as error:
        context.report({"fatal": str(error)})
        return EXIT_OPERATOR
    except CodeChanged:
        context.report({"code_changed": True})
        return EXIT_OPERATOR
    except JournalFailed as error:
        context.report({"fatal": error.sentence})
        return EXIT_JOURNAL_FAILED
    except ShmError as error:
        context.report({"fatal": f"Shared memory: {error}."})
        return EXIT_OPERATOR
    except MemoryError:
        with contextlib.suppress(MemoryError):
            traceback.print_exc()
        return EXIT_OUT_OF_MEMORY


def _attach(context: ProcessContext, role: str) -> tuple[shared_memory.Attachment, Counters]:
    """Map this process's rings and metrics. The attachment also has its *bell*, by which the other
    processes wake it."""
    attachment = shared_memory.attach(context.memory, context.generation, role, context.eventfd)
    counters = Counters.attach(context.config.directory / "counters", role, protected=True)
    recording.record(role, attachment, counters)
    return attachment, counters


def _wiring(
    context: ProcessContext, attachment: shared_memory.Attachment, counters: Counters
) -> Wiring:
    return Wiring(
        config=context.config,
        identity=context.identity,
        consumers=attachment.consumers,
        producers=attachment.producers,
        bell=attachment.bell,
        counters=counters,
        clock=Clock(int(context.config.wall_offset_s * NS_PER_S)),
        report=context.report,
        installation=installation(),
    )


def _printable(path: Path) -> str:
    """Return a path as UTF-8, even if the file name is not valid UTF-8."""
    return os.fsencode(path).decode(errors="replace")


def _never() -> bool:
    return False


def _stop_on_signal() -> Callable[[], bool]:
    """Return a function that says whether the supervisor has sent SIGUSR2.

    The supervisor sends that signal at the end of a graceful stop, when the rings are empty.
    """
    received: list[int] = []
    signal.signal(signal.SIGUSR2, lambda number, frame: received.append(number))
    return lambda: bool(received)


def _run_gateway(context: ProcessContext) -> int:
    """Run the gateway: load the certificates, open the ports, report them to the supervisor, and
    serve until a drain is complete."""
    config, identity = context.config, context.identity
    limits = Limits(**identity.limits)
    files = require_certificates(config, identity.founders.values())
    certificates = None
    if files is not None:
        certificates = Certificates(files, lambda message: context.report({"notice": message}))
    if identity.origin_members:
        # This replica was restored from a backup. It must not take the address of a member of the
        # backup's cluster, its *origin*, while that cluster still runs.
        require_origin_ended(config, identity, certificates and certificates.peers)
    listener = listen(config.host, context.port)
    resp = _resp(context)
    resp_listener = None if resp is None else resp[0]
    attachment, counters = _attach(context, GATEWAY)
    descriptors = PythonSockets()
    peers = _peers(context, attachment, listener, resp_listener, certificates, descriptors)
    trusts = is_own_user if config.serves_own_user_only else None
    if peers is not None and certificates is None:
        peers.trusts = trusts
    process = gateway.Gateway(
        listener,
        gateway.Identity(
            identity.cluster_id,
            identity.replica_id,
            limits.session_window,
            config.tokens,
        ),
        attachment.producers["ingress"],
        attachment.consumers["egress"],
        attachment.consumers["send"],
        attachment.bell,
        counters,
        GatewayLimits.of(config.limits),
        spin_ns(config.placement, GATEWAY, config.peer_address, local=is_local(config)),
        spins_only_after_replies=config.placement == SHARED and is_local(config),
        peers=peers,
        tls=certificates and certificates.clients,
        certificates=certificates,
        descriptors=descriptors,
        protocols=() if resp is None else (resp,),
        tokens=_tokens(context),
        trusts=trusts,
        warn=lambda message: context.report({"warning": message}),
        heartbeat=context.running_command().set_gateway_turns,
    )
    signal.signal(signal.SIGTERM, lambda number, frame: process.drain())
    host, port = process.address
    resp_port = None if resp_listener is None else resp_listener.getsockname()[1]
    context.report({"listening": [host, port], "resp": resp_port})
    status = process.run()
    process.close()
    attachment.close()
    return status


def _tokens(context: ProcessContext) -> Tokens:
    config = context.config
    reloads_tokens = config.reloads_tokens or os.path.isfile(config.token_file)
    return Tokens(
        unnamed(config.tokens),
        config.file_tokens,
        Path(config.token_file) if reloads_tokens else None,
        context.report,
        MemberKeys.decode(load_member_keys(config.directory)),
        keep=lambda tokens: context.report({"file_tokens": list(map(asdict, tokens))}),
    )


def _resp(context: ProcessContext) -> tuple[socket.socket, CommandTable] | None:
    """Return the listener for clients that use Redis's protocol (RESP) and the commands that they
    may send, or None if there is no port for them."""
    if context.resp_port is None:
        return None
    config = context.config
    # This port has no TLS.
    require_security([config.resp_host], None, insecure=config.insecure)
    app = import_app(config, context.started)
    return listen(config.resp_host, context.resp_port, "--resp"), CommandTable.of(app)


def _peers(
    context: ProcessContext,
    attachment: shared_memory.Attachment,
    clients: socket.socket,
    resp: socket.socket | None,
    certificates: Certificates | None,
    descriptors: PythonSockets,
) -> Peers | None:
    """Return the connections to the other replicas, or None without a peer address."""
    config, identity = context.config, context.identity
    if not config.peer_address:
        return None
    # Advertise an address that clients on other machines can use, preferably a name.
    serving_host, port = str(clients.getsockname()[0]), int(clients.getsockname()[1])
    if is_unspecified(config.host):
        serving_host = host_of(config.peer_address)
    elif not is_numeric(config.host):
        serving_host = config.host
    resp_address = ""
    if resp is not None:
        resp_host, resp_port = str(resp.getsockname()[0]), int(resp.getsockname()[1])
        resp_address = address_text(
            (serving_host if is_unspecified(resp_host) else resp_host, resp_port)
        )
    hello = Hello(
        cluster_id=identity.cluster_id,
        source=identity.replica_id,
        target=0,
        instance=int.from_bytes(os.urandom(4), "little"),
        link=RAFT_LINK,
        address=config.peer_address,
        serves=address_text((serving_host, port)),
        build="",
        resp=resp_address,
        release=str(installation()),
    )
    return Peers(
        hello,
        listen(*listen_address(config.peer_address), "--peer-address"),
        attachment.producers["receive"],
        attachment.producers["bulk_receive"],
        attachment.consumers["bulk_send"],
        descriptors,
        lambda message: context.report({"notice": message}),
        random.Random(),
        dict(identity.founders),
        certificates and certificates.peers,
        config.any_build,
        hints=dict(config.members),
    )


def _run_consensus(context: ProcessContext) -> int:
    """Run consensus in two phases: its startup, and then the main loop with the fast path in C."""
    config = context.config
    attachment, counters = _attach(context, CONSENSUS)
    startup = start_consensus(_wiring(context, attachment, counters), context.running_command())
    spin = spin_ns(config.placement, CONSENSUS, config.peer_address, local=is_local(config))
    duty_cycle.run(startup, attachment.bell, spin, startup.is_done)
    consensus = startup.consensus
    assert consensus is not None
    fast_path = FastPath(consensus, attachment.bell, spin)
    duty_cycle.run(consensus, attachment.bell, spin, _never, fast_path.run)
    return 0


def _run_journal(context: ProcessContext) -> int:
    config = context.config
    attachment, counters = _attach(context, JOURNAL)
    packets = socket.socket(fileno=context.snapshot_socket)
    process = start_journal(_wiring(context, attachment, counters), packets, Disk())
    spin = spin_ns(config.placement, JOURNAL, config.peer_address)
    duty_cycle.run(
        process, attachment.bell, spin, _stop_on_signal(), lambda: process.run_fast_path(spin)
    )
    process.close()
    attachment.close()
    return 0


def _run_logic(context: ProcessContext) -> int:
    """Run logic: load the app and check the interpreter, set up signals and the process, decide
    which of the handlers' output is shown, and enter the main loop."""
    config = context.config
    directory = config.directory
    if INSTRUMENTED in os.environ:
        import_module("opentelemetry.instrumentation.auto_instrumentation.sitecustomize")
    Listener().start()
    loader = load_build(config, context.started, context.report)
    try:
        check_interpreter(
            with_sets=loader.app.has_sets, with_graphs=loader.app.shapes.has_undeclared_locations
        )
    except RuntimeError as error:
        raise OperatorError(str(error)) from None
    if warning := untested():
        context.report({"warning": warning})
    # The supervisor sends SIGUSR1 to get the stack of a slow handler (stalls.py).
    stack_file = (directory / "overrun.txt").open("a")
    faulthandler.register(signal.SIGUSR1, stack_file)
    running_command = context.running_command()
    running_command.words[PID] = os.getpid()
    # The handler does nothing, but it lets SIGCHLD interrupt a wait.
    signal.signal(signal.SIGCHLD, lambda number, frame: None)
    gc.disable()  # Logic collects between entries, never inside a handler.
    attachment, counters = _attach(context, LOGIC)
    spin = spin_ns(config.placement, LOGIC, config.peer_address)
    replay_output = ReplayOutput()
    process = start_logic(
        _wiring(context, attachment, counters),
        loader,
        running_command,
        socket.socket(fileno=context.snapshot_socket),
        lambda task: ForkedChild(f"leftfold: {task} {_printable(directory)}"),
        crashed_queries=context.crashed_queries,
        spin_ns=spin,
        on_replay=replay_output.switch,
    )
    process.query_guard.install()
    process.slow_calls.slow_ms = recording.slow_ms_of(config)
    # A forked child must not write to the metrics, since each shared word has only one writer.
    os.register_at_fork(after_in_child=lambda: process.machine.stopwatch.detach())
    # Logic learns whether this replica leads from a counter of consensus.
    role = Counters.attach(directory / "counters", CONSENSUS, protected=True).counters["role"]
    leader_value = list(Role).index(Role.LEADER)
    process.reports.failures.is_leader = lambda: role.value == leader_value
    logs = HandlerLogs(
        lambda: process.machine,
        running_command.words,
        replay_output,
        speaks=lambda: config.follower_logs or role.value == leader_value,
    )
    logs.install()
    if config.under_dev:
        show_all_levels()
    scopes = HandlerScopes(running_command.call)
    scopes.install()
    process.reports.failures.context_of = scopes.context_of
    with muted(logs.is_muted), muted_outlets(logs.is_muted):
        duty_cycle.run(process, attachment.bell, spin, _never)
    return 0


RUN = {
    GATEWAY: _run_gateway,
    CONSENSUS: _run_consensus,
    JOURNAL: _run_journal,
    LOGIC: _run_logic,
}
