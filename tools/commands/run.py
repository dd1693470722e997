"""`leftfold run`: run one replica in the foreground, and show what it does.

The supervisor reports each step as an event, including handlers' output and tracebacks, and
run_display.py words them. A thread does all the writing (terminal/background_output.py), so the
replica keeps running when nobody reads its output.

After its options, `run` has these phases:

1. Import and check the app, unless this is a *plain restart*: the replica has run before, and no
   option needs anything from the app.
2. Merge the options with those that the replica remembers from its last start (`StartOptions`), and
   build its `ReplicaConfig`.
3. Plan the backups, and join or bootstrap a cluster if that was asked for.
4. Start the endpoints for health and metrics, and run the supervisor until the replica stops.

*Sidecars* are child processes beside the replica: the web server, the FIX acceptor and the schedule
of backups. They start when the replica is first ready.

`end_with` is set if another command, such as `leftfold up` or `leftfold dev`, runs this replica.
That command then starts the servers that leftfold.toml asks for, and the replica does not report to
systemd.
"""

import contextlib
import inspect
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

from attrs import evolve
from cyclopts import Group, Parameter

from ...runtime.errors import OperatorError
from ...runtime.missing_packages import require_package
from ...runtime.replica.config import MIB, SNAPSHOT_LOG_BYTES, SNAPSHOT_REPLAY_S, ReplicaConfig
from ...runtime.replica.host_address import address_text
from ...runtime.replica.identity import BEGUN_NAME, IDENTITY_NAME, load_identity, require_usable
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.replica.start_options import NEVER, StartOptions
from ...runtime.supervisor.sd_notify import Notifier
from ...runtime.supervisor.supervisor import Supervisor
from ...shm import die_with_parent
from ..backups.remembered_keys import remember_keys
from ..exit_codes import EXIT_OPERATOR
from ..history.log_position import parse_command
from ..replicas.fix_record import FIX_RECORD_NAME
from ..replicas.lasting_path import lasting_path, renewable_path
from ..replicas.replica_tokens import find_tokens
from ..replicas.run_settings import misspelled_variables
from ..replicas.servers import Servers
from ..replicas.status_file import DEFAULT_DIRECTORY
from ..replicas.temporary_directory import remove_abandoned
from ..terminal.background_output import BackgroundOutput
from ..terminal.option_ranges import (
    DAY_S,
    ElectionMs,
    Pid,
    Port,
    Priority,
    Processes,
    ReplicaId,
    Seconds,
    between,
)
from ..terminal.periods import parse_forget_after, parse_keep_history, parse_period_or_never
from ..terminal.servers import raise_file_limit
from ..terminal.spellings import DIRECTORY_OPTION
from .parts.run_backups import (
    DEFAULTS,
    guard_founding,
    keep_looking,
    lasting_location,
    plan_backups,
)
from .parts.run_display import Display
from .parts.run_membership import bootstrap_cluster, is_member, join_cluster, parse_members
lazy from ...actors import App
lazy from ..backups.sidecar import backup_sidecar
lazy from ..history.builds import with_repeated_upgrades
lazy from ..history.comparing.build_difference import report_differences
lazy from ..replicas.configured_app import configured_app
lazy from ..replicas.fix_sidecar import replica_fix_sidecar
lazy from ..replicas.health_server import serve_health
lazy from ..replicas.metrics_sidecar import metrics_sidecar
lazy from ..replicas.sidecar import Sidecar
lazy from ..replicas.web_sidecar import renew_gateway_token, replica_web_sidecar

GIB = 1024 * MIB
TIB = 1024 * GIB
HIDDEN_OPTIONS = ("end_with", "listed", "lazy_rings", "under_dev")
"""Other commands pass these, and no variable sets them."""
GENERAL = Parameter(group=Group("General", sort_key=1))
CLIENTS = Parameter(group=Group("Serving", sort_key=2))
CLUSTER = Parameter(group=Group("Cluster", sort_key=3))
SECURITY = Parameter(group=Group("Security", sort_key=4))
DATA = Parameter(group=Group("Backups and retention", sort_key=5))
LIMITS = Parameter(group=Group("Limits", sort_key=6))
RECOVERY = Parameter(group=Group("Recovery", sort_key=7))
DEBUG = Parameter(group=Group("Debugging", sort_key=8))


def run(
    app: Annotated[str, GENERAL],
    /,
    *,
    config: Annotated[Path | None, GENERAL] = None,
    alone: Annotated[bool, GENERAL] = False,
    directory: Annotated[Path, DIRECTORY_OPTION, GENERAL] = DEFAULT_DIRECTORY,
    json: Annotated[bool, GENERAL] = False,
    end_with: Annotated[Pid, GENERAL] = None,
    host: Annotated[str | None, CLIENTS] = None,
    port: Annotated[Port | None, CLIENTS] = None,
    resp: Annotated[Port | None, CLIENTS] = None,
    health: Annotated[Port | None, CLIENTS] = None,
    metrics: Annotated[Port | None, CLIENTS] = None,
    web: Annotated[Port | None, CLIENTS] = None,
    caller: Annotated[str | None, CLIENTS] = None,
    processes: Annotated[Processes | None, CLIENTS] = None,
    peer_address: Annotated[str | None, CLUSTER] = None,
    cluster: Annotated[str, CLUSTER] = "",
    replica: Annotated[ReplicaId | None, CLUSTER] = None,
    member: Annotated[tuple[str, ...], CLUSTER] = (),
    join: Annotated[tuple[str, ...], CLUSTER] = (),
    replace: Annotated[ReplicaId | None, CLUSTER] = None,
    rejoin: Annotated[bool, CLUSTER] = False,
    election_ms: Annotated[ElectionMs | None, CLUSTER] = None,
    priority: Annotated[Priority | None, CLUSTER] = None,
    tls_certificate: Annotated[str | None, SECURITY] = None,
    tls_key: Annotated[str | None, SECURITY] = None,
    tls_authority: Annotated[str | None, SECURITY] = None,
    token_file: Annotated[Path | None, SECURITY] = None,
    insecure_i_know: Annotated[bool, SECURITY] = False,
    backup: Annotated[str | None, DATA] = None,
    backup_every: Annotated[str | None, DATA] = None,
    backup_keep: Annotated[str | None, DATA] = None,
    backup_max_age: Annotated[str | None, DATA] = None,
    backup_encrypt_to: Annotated[tuple[str, ...], DATA] = (),
    forget_after: Annotated[str | None, DATA] = None,
    keep_before_release: Annotated[str | None, DATA] = None,
    keep_history: Annotated[str | None, DATA] = None,
    snapshot_log_mib: Annotated[float, between(0.001, TIB / MIB), DATA] = SNAPSHOT_LOG_BYTES / MIB,
    snapshot_replay_s: Annotated[float, between(0, 86_400), DATA] = SNAPSHOT_REPLAY_S,
    snapshot_at_stop: Annotated[bool, Parameter(negative="--no-snapshot-at-stop"), DATA] = True,
    memory_max_gib: Annotated[
        Annotated[float, between(0.25, 64 * TIB / GIB)] | None, LIMITS
    ] = None,
    disk_max_gib: Annotated[Annotated[float, between(0.25, TIB / GIB)] | None, LIMITS] = None,
    slow_ms: Annotated[int, between(0, 1_000 * DAY_S), LIMITS] = 100,
    handler_budget_ms: Annotated[int, between(1, 1_000 * DAY_S), LIMITS] = 1_000,
    query_budget_ms: Annotated[int, between(1, 1_000 * DAY_S), LIMITS] = 5_000,
    drain_s: Annotated[Seconds, LIMITS] = 10.0,
    placement: Annotated[str, LIMITS] = "",
    skip: Annotated[tuple[str, ...], RECOVERY] = (),
    retry: Annotated[bool, RECOVERY] = False,
    accept_build: Annotated[bool, RECOVERY] = False,
    old_sources: Annotated[Path | None, RECOVERY] = None,
    accept_difference: Annotated[Annotated[int, between(1, 1 << 62)] | None, RECOVERY] = None,
    any_build: Annotated[bool, RECOVERY] = False,
    start_empty: Annotated[bool, RECOVERY] = False,
    follower_logs: Annotated[bool, DEBUG] = False,
    raft_trace: Annotated[str, DEBUG] = "",
    fast_path: Annotated[bool, Parameter(negative="--no-fast-path"), DEBUG] = True,
    listed: Annotated[bool, Parameter(show=False, negative="--unlisted")] = True,
    lazy_rings: Annotated[bool, Parameter(show=False)] = False,
    under_dev: Annotated[bool, Parameter(show=False)] = False,
) -> int:
    """Run a replica of an app in the foreground, until Ctrl-C.

    A replica remembers its options for backups and history. To restart a cluster member, --dir is the
    only option needed: it also remembers its addresses, certificates, token file, priority and
    election timeout.

    Every option can also be set under `[run]` in leftfold.toml, or in an environment variable such
    as LEFTFOLD_PEER_ADDRESS. A flag overrides a variable, and a variable overrides the file.

    Parameters
    ----------
    app
        The app as module:attribute. The current directory is searched first.
    config
        The config file. Default: LEFTFOLD_CONFIG, or leftfold.toml if it exists.
    alone
        Ignore the config file and the environment, except for the app and the app's own settings.
        Use this to run a restored replica separately from its cluster.
    directory
        The replica's data directory; created if it does not exist.
    host
        The address or hostname to listen on for clients. Default: 127.0.0.1.
    port
        The port to listen on for clients; 0 picks a free one. Default: 7700.
    resp
        Also listen on this port for local Redis clients; 0 picks a free one.
    skip
        Never apply the command at INDEX.ORDINAL. The skip is written to the log and cannot be
        undone. May be repeated. A command that is already covered by a snapshot cannot be skipped.
    retry
        If this replica is parked (stopped at a command that crashes it), retry that command. Use
        this after fixing a cause outside the app's code.
    accept_build
        Replay another build's log entries with the current code. You need this if that build's
        source is not in the log, and no snapshot covers its entries. Before the replica starts,
        leftfold lists any changed replies that it can detect. It also loads such a build's snapshot
        even if that drops values or skips migrations.
    accept_difference
        Start even though replaying one entry changes results that clients received. Pass the log
        index from the replica's error message.
    old_sources
        With --accept-build: the source directory of the build that wrote the entries, so that every
        reply can be compared.
    placement
        How the replica's processes are assigned to cores: shared (for machines with few cores),
        spread (the kernel chooses) or dedicated (one each of the first four cores, so give replicas
        on one machine different cores with taskset). Default: depends on the number of cores.
    slow_ms
        Log each call, sync or pause that takes at least this long. 0 turns the slow log off.
    handler_budget_ms
        Print the stack of a handler that runs for longer than this. If a handler takes five times
        this budget, the replica is considered stuck and no longer reports ready.
    follower_logs
        Emit handlers' logs and traces on followers too. By default, only the leader emits them.
    query_budget_ms
        Interrupt a query that runs for longer than this, and answer it with an error.
    drain_s
        How long a shutdown waits for the commands that were already accepted.
    snapshot_log_mib
        Take a snapshot when the log has grown by this many MiB since the last snapshot.
    snapshot_replay_s
        Also take a snapshot when replaying the log would take more than this many seconds; 0 turns
        that off. The effective value is at least ten times a snapshot's CPU time.
    snapshot_at_stop
        Take a snapshot when the replica stops, so that the next start replays nothing.
    disk_max_gib
        The maximum combined size of the log and snapshots, at least 0.25. Default: limited only by
        the disk.
    memory_max_gib
        The memory that the replica may use, at least 0.25. Near this limit, commands are refused.
        Default: the machine's memory. A lower cgroup limit or `ulimit` always takes precedence.
    forget_after
        Remove deleted and overwritten data from every replica's files within this period, such as
        14d. The cluster remembers the period until you change it or set it to `never`.
    keep_before_release
        Before a release changes or drops stored values, a snapshot is saved. This option sets how
        long to keep the snapshot. With `never`, none is kept. Default: 7d.
    keep_history
        How much of the log to keep for debugging: a minimum period, such as 90d, or a maximum size,
        such as 20GiB. `never` keeps only what a restart needs. Default: twice --snapshot-log-mib.
    peer_address
        Listen for other replicas on HOST:PORT, and advertise that address to them. HOST is an IP
        address, or a name that is resolved on every connection. Without this option, the replica
        runs standalone.
    cluster
        Bootstrap a cluster on several machines, with this id: 32 hex digits of your choice. Pass
        the same id to every replica on its first start. The cluster forms once all members are up.
    replica
        This replica's id in the new cluster. Default: the id of the --member whose address is
        --peer-address.
    member
        A member of the new cluster, as ID=HOST:PORT, with its peer address. Repeat the option for
        each member, including this one. On a later start, use it to give the new addresses of
        members that have moved.
    join
        Join the running cluster whose client address is HOST:PORT, instead of bootstrapping one.
        Ignored if this replica is already a member. May be repeated.
    replace
        With --join: the id of a permanently lost member, which is removed first.
    rejoin
        With --join: if a member already has this replica's peer address, replace that member.
    any_build
        Connect to replicas regardless of their build. Use this to upgrade an app whose sources
        cannot be stored in the log.
    start_empty
        Found a new, empty cluster even if the place that --backup names holds earlier backups.
    election_ms
        The election timeout. If the leader is silent, a follower starts an election after one to
        two timeouts. By default, or with 0, the timeout adapts to network and disk latency, and is
        at least 240 ms. With --join, the default is the cluster's setting. Use the same value on
        all replicas, because a replica with a longer timeout delays elections.
    priority
        Of the voting replicas that are ready, the one with the highest priority becomes leader.
        Default: 0.
    raft_trace
        Log every Raft step to this file as a JSON line. A relative path is resolved against the
        replica's directory.
    fast_path
        Run the common case of the consensus loop in C. With --no-fast-path, Python runs the whole
        loop, which is slower but easier to debug.
    tls_certificate
        PEM file with the certificate that this replica presents to other replicas and to clients.
        A renewed file is reloaded without a restart.
    tls_key
        PEM file with the private key of that certificate.
    tls_authority
        PEM file with the certificate authority that signed the certificates of all replicas.
    token_file
        A file with one token per line: name=NAME role=ROLE token=SECRET, or a secret alone, which
        grants every permission. The roles are read, client, gateway, worker and operator. The file
        is reloaded when it changes. Without it or LEFTFOLD_TOKEN, the replica serves only its own
        user and root.
    insecure_i_know
        Do without TLS or tokens, where they would be required. Anyone who can connect may then read
        and change your data.
    web
        Also serve the app to browsers on this port, as `leftfold web` does; 0 picks a free one. A
        [web] section in the config file also starts the web server, and holds its options.
    caller
        For the --web server: the function, as module:function, that maps a browser's token to its
        user. See `leftfold web`.
    processes
        For the --web server: how many web servers share its port. See `leftfold web`.
    health
        Serve /livez, /readyz and /leader over HTTP on this port, for load balancers and container
        platforms; 0 picks a free one.
    metrics
        Serve Prometheus metrics on this port while the replica runs, as `leftfold metrics` does; 0
        picks a free one.
    backup
        Keep a series of backups in this directory or in s3://BUCKET/PREFIX, as `leftfold backup
        --every` does. `never` ends the backups that the replica remembers.
    backup_every
        With --backup: the interval between backups. Default: 1h.
    backup_keep
        With --backup: how many hourly, daily and weekly backups to keep. Default: 24h,7d,4w.
    backup_max_age
        With --backup: remove backups that reach this age, such as 14d, except the last good one.
    backup_encrypt_to
        Encrypt backups with this public key. `leftfold backup` also uses this key by default. May
        be repeated.
    json
        Print each line of output as a JSON object, on stdout.
    end_with
        The pid of the parent process. The replica is killed as soon as that process exits.
    listed
        With --accept-build: list the replies that differ, unless the caller has done so.
    lazy_rings
        Allocate the memory of the rings as it is used, which makes a start quicker.
    under_dev
        `leftfold dev` runs this replica.
    """
    if end_with is not None:
        die_with_parent(end_with)
    raise_file_limit()
    directory = lasting_path(directory)
    config_file = SettingsFile.find(config)
    settings = config_file.app_values()
    # If another command runs this replica, the file's [app] settings may be meant for another app.
    # The check is then not `strict`: it ignores the settings if this app declares none.
    strict = end_with is None

    # Phase 1: the app. It is imported and checked here, so that a wrong app cannot create a replica
    # or change a cluster. A plain restart does neither. It leaves the check to the logic process,
    # which saves importing the app and `actors` twice.
    joins = bool(join) and not is_member(directory)
    lists_differences = accept_build and listed
    needs_app = joins or skip or retry or lists_differences
    has_run_before = (directory / BEGUN_NAME).exists()
    is_plain_restart = has_run_before and not needs_app
    if is_plain_restart and cluster and (directory / IDENTITY_NAME).exists():
        # With --cluster, a corrected list of members replaces the replica's identity file, which
        # names the app. An app that is new to that file must be checked first.
        is_plain_restart = load_identity(directory).app == app
    # The logic process can only check the settings strictly, so a lenient check is made here.
    needs_lenient_check = bool(settings) and not strict
    is_checked = not is_plain_restart or needs_lenient_check
    if is_checked:
        _checked_app(app, config_file, strict)
    public_options = [
        name for name in inspect.signature(run).parameters if name not in HIDDEN_OPTIONS
    ]
    warnings = list(misspelled_variables(["dir", *public_options]))
    if metrics is not None:
        require_package("prometheus-client")
    if replace is not None and not join:
        raise OperatorError("--replace only applies to --join: pass that too.")
    if old_sources is not None and not accept_build:
        raise OperatorError("--old-sources only applies to --accept-build: pass that too.")
    if lists_differences:
        loaded = _checked_app(app, config_file, strict)
        report_differences(directory, app, loaded, old_sources, json=json)

    # Phase 2: the configuration. In `StartOptions`, None means that an option was not given, and
    # `or_else` then takes the value that the replica remembers.
    last_start = StartOptions.read(directory)
    tokens, file_tokens, token_path = find_tokens(token_file, last_start)
    options = StartOptions(
        host=host,
        port=port,
        resp_port=resp,
        peer_address=peer_address,
        election_ms=election_ms,
        priority=priority,
        tls_certificate=tls_certificate,
        tls_key=tls_key,
        tls_authority=tls_authority,
        insecure=insecure_i_know or None,
        backup=lasting_location(backup),
        backup_every=backup_every,
        backup_keep=backup_keep,
        backup_max_age=backup_max_age,
        keep_history=keep_history,
        keep_before_release=keep_before_release,
    ).or_else(last_start)
    members = parse_members(member)
    skips = tuple(parse_command(position) for position in skip)
    if skips:
        # If the skipped entry changes the build, the replica has logged it again at each restart,
        # and those repetitions must be skipped too.
        skips = with_repeated_upgrades(directory, skips, is_alone=not options.peer_address)
    kept_history = parse_keep_history(options.keep_history)
    replica_config = ReplicaConfig(
        directory=directory,
        app=app,
        app_directory=str(Path.cwd()),
        app_settings=settings,
        requires_settings=not is_checked,
        host="127.0.0.1" if options.host is None else options.host,
        port=7700 if options.port is None else options.port,
        resp_port=options.resp_port,
        skip=skips,
        retry_parked=retry,
        accept_build=accept_build,
        accept_difference=accept_difference or 0,
        query_budget_ms=query_budget_ms,
        follower_logs=follower_logs,
        placement=placement,
        slow_ms=slow_ms,
        handler_budget_ms=handler_budget_ms,
        drain_s=drain_s,
        snapshot_log_bytes=int(snapshot_log_mib * MIB),
        snapshot_replay_s=snapshot_replay_s,
        snapshot_at_stop=snapshot_at_stop,
        disk_bytes_max=int((disk_max_gib or 0) * GIB),
        memory_bytes_max=int((memory_max_gib or 0) * GIB),
        forget_after_s=parse_forget_after(forget_after),
        keep_before_release_s=parse_period_or_never(
            options.keep_before_release or DEFAULTS["keep_before_release"]
        ),
        history_bytes=kept_history.size_bytes,
        history_s=kept_history.age_s,
        retention_options=options.retention,
        peer_address=options.peer_address or "",
        members=members,
        any_build=any_build,
        election_ms=options.election_ms or 0,
        priority=options.priority or 0,
        raft_trace=raft_trace,
        fast_path=fast_path,
        lazy_rings=lazy_rings,
        under_dev=under_dev,
        tls_certificate=renewable_path(options.tls_certificate),
        tls_key=renewable_path(options.tls_key),
        tls_authority=renewable_path(options.tls_authority),
        tokens=tokens,
        token_file=renewable_path(token_path),
        file_tokens=file_tokens,
        insecure=bool(options.insecure),
    )

    # Phase 3: backups and membership.
    if alone and backup is None:
        # This replica may be a copy of another, and its backups would mix with the original's.
        options = evolve(options, backup=NEVER)
    backup_arguments = plan_backups(directory, options, backup_encrypt_to, warnings)
    if options.backup_location and not (joins or start_empty):
        # Do not found an empty cluster where backups show that an earlier one had data.
        replica_config = guard_founding(replica_config, options.backup_location, cluster)
    starts_configured_servers = end_with is None and not alone
    has_fix = starts_configured_servers and "fix" in config_file.tables
    if not has_fix:
        with contextlib.suppress(OSError):  # Otherwise an earlier acceptor would count as down.
            (directory / FIX_RECORD_NAME).unlink()
    if (caller or processes) and web is None and "web" not in config_file.tables:
        option = "--caller" if caller else "--processes"
        raise OperatorError(f"{option} is an option of the web server: add --web PORT.")
    if joins:
        cluster_election_ms = join_cluster(replica_config, join, replace, rejoin=rejoin)
        if options.election_ms is None:
            replica_config = evolve(replica_config, election_ms=cluster_election_ms)
    if member and not cluster and not (directory / IDENTITY_NAME).exists():
        raise OperatorError(
            f"{directory} holds no replica yet, and --member lists the members of a new cluster: "
            "give --cluster too, or name the replica's directory with --dir."
        )
    if cluster:
        bootstrap_cluster(replica_config, cluster, None if join else replica, members)

    # Phase 4: run the replica. The optional features below are imported lazily, since replicas that
    # start together compete for cores.
    display = Display(directory)
    output = BackgroundOutput(display.print_json if json else display.observe)
    for warning in warnings:
        output.put("warning", {"sentence": warning})

    has_web = web is not None or (starts_configured_servers and "web" in config_file.tables)

    def sidecars(current: ReplicaConfig, address: tuple[str, int]) -> Iterator[Sidecar]:
        """The child processes that start once the replica serves at this address."""
        if has_web:
            yield replica_web_sidecar(current, address, web, output.put, config, caller, processes)
        if has_fix:
            yield replica_fix_sidecar(current, address, output.put, config)
        if backup_arguments:
            yield backup_sidecar(backup_arguments, output.put)

    has_been_ready = False
    running_sidecars: list[Sidecar] = []
    try:
        with contextlib.ExitStack() as stack:
            # `servers` tracks the web server and the FIX acceptor, on which readiness also depends.
            servers = Servers.expecting(directory, web=has_web, fix=has_fix)
            if health is not None:
                probes = serve_health(directory, replica_config.host, health, servers.missing)
                health_port = stack.enter_context(probes)
                url = f"http://{address_text((replica_config.host, health_port))}"
                message = f"Health at {url}/livez, /readyz and /leader."
                output.put("notice", {"sentence": message, "health": url})
            if metrics is not None:
                require_usable(directory)  # The endpoint needs it to exist.
                stack.enter_context(metrics_sidecar(replica_config, metrics, output.put))

            def observer(event: str, fields: dict[str, Any]) -> None:
                """Handle an event of the supervisor. The first "ready" starts the sidecars."""
                nonlocal has_been_ready
                if event == "expired":
                    # The replica has forgotten old data (--forget-after). A tool that was killed
                    # may have left a copy of the log, which still holds that data.
                    remove_abandoned("leftfold-backup", "leftfold-console")
                    return
                if event == "tokens_reloaded":
                    if has_web or has_fix:
                        for sidecar in running_sidecars:
                            renew_gateway_token(sidecar, supervisor.config)
                    return
                output.put(event, fields)
                if event == "ready" and not has_been_ready:
                    has_been_ready = True
                    if warning := remember_keys(directory, backup_encrypt_to):
                        output.put("warning", {"sentence": warning})
                    servers.record()
                    for sidecar in sidecars(supervisor.config, tuple(fields["address"])):
                        servers.watch(sidecar)
                        running_sidecars.append(stack.enter_context(sidecar))

            is_service = end_with is None
            notifier = Notifier.from_environment(servers.is_starting) if is_service else Notifier()
            supervisor = Supervisor(replica_config, observer, notifier, servers.stop)
            if options.backup_location:
                # If `guard_founding` could not list the backups, this tries again.
                keep_looking(supervisor, options.backup_location)
            return supervisor.run()
    except OperatorError as error:
        if not is_checked and not has_been_ready:
            # The start has failed with an unchecked app. If the app is at fault, the check raises a
            # more helpful error.
            _checked_app(app, config_file, strict)
        output.put("failed", {"error": str(error)})
        return EXIT_OPERATOR
    finally:
        output.close()


def _checked_app(name: str, file: SettingsFile, strict: bool) -> App:
    """Import the app. Raises OperatorError. Its warnings are dropped, since the logic process
    reports them."""
    return configured_app(name, file, strict=strict)[0]
