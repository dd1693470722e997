"""`leftfold work`: run the effects that an app's handlers start (runtime/worker/).

An *effect* is work outside the cluster, such as an HTTP call. A function marked `@runs` does that
work, and the worker holds a *lease* on the effect during each attempt.

A *suspect* is an effect that may have killed earlier workers. To survive it, the worker starts this
command a second time, with the hidden option --trials-fd, and runs suspects in that process.
"""

import asyncio
import os
import resource
import subprocess
import sys
from contextlib import AsyncExitStack
from functools import partial
from math import inf
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ...actors.effect import has_heartbeats, is_effect
from ...actors.webhook import Webhook
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.replica.cgroups import available_bytes
from ...runtime.worker.functions import marked_functions
from ...runtime.worker.held_leases import HeldLeases
from ...runtime.worker.missing_functions import warn_of_missing_functions
from ...runtime.worker.process import Function, Worker
from ...runtime.worker.trials import Trials, serve_trials
from ...runtime.worker.watchdog import Watchdog, install_pool
from ..replicas.child_process import tied_to_parent
from ..replicas.find_cluster import find_cluster
from ..terminal.option_ranges import between
from ..terminal.service import Service
from ..terminal.spellings import Directory

SPARE_THREADS = 32
"""The pool for `asyncio.to_thread` and for lookups of host names has a thread for each effect that
may run at once, and this many more."""
LOOPBACK = ("127.0.0.0/8", "::1")
"""Webhooks may reach these only during development: a server has private services there too."""


def work(
    app: str,
    /,
    *modules: str,
    directory: Directory = None,
    connect: str | None = None,
    concurrency: Annotated[int, between(1, 10_000)] = 100,
    concurrency_per_host: Annotated[int | None, between(1, 10_000)] = None,
    grace_s: Annotated[int | None, between(1, 1_000_000)] = None,
    webhook_secrets: Path | None = None,
    webhook_allow: Annotated[tuple[str, ...], Parameter(env_var="LEFTFOLD_WEBHOOK_ALLOW")] = (),
    send_webhooks: Annotated[bool, Parameter(env_var="LEFTFOLD_SEND_WEBHOOKS")] = False,
    json: bool = False,
    trials_fd: Annotated[int | None, between(3, 1 << 20), Parameter(show=False)] = None,
) -> int:
    """Run an app's effects, until Ctrl-C. Any number of workers may run, on any machine.

    For a cluster with TLS or tokens, set LEFTFOLD_TLS_AUTHORITY and LEFTFOLD_TOKEN. Webhooks are
    signed with LEFTFOLD_WEBHOOK_SECRET.

    Parameters
    ----------
    app
        The app as module:attribute. Default: `app` under `[run]` in leftfold.toml.
    modules
        The modules that contain the @runs functions. Default: the app's module.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    concurrency
        The maximum number of effects that run at once.
    concurrency_per_host
        The maximum number of concurrent webhooks, or other effects with a `url` field and no
        `group`, per host. Default: half of the --concurrency slots not used by other hosts.
    grace_s
        After SIGTERM, give running attempts this long, then hand them back to the cluster and exit.
        That takes up to 5 s more. Default: wait until their leases end.
    webhook_secrets
        A file of signing secrets, reloaded when it changes. Each line has a URL prefix and its
        secrets.
    webhook_allow
        Let webhooks reach this host name, IP address or network, although it is not public. Repeat
        it, or separate several with commas, as in LEFTFOLD_WEBHOOK_ALLOW.
    send_webhooks
        Send webhooks even if the cluster is a restored copy. They go to the URLs that production
        has stored.
    json
        Print each line of output as a JSON object.
    """
    # In a service's log, what an effect prints would otherwise appear only when the worker exits.
    if reconfigure := getattr(sys.stdout, "reconfigure", None):
        reconfigure(line_buffering=True)
    folder = Path.cwd()
    loaded = load_app(app)
    effects = {id: cls for id, cls in loaded.messages.items() if is_effect(cls)}
    if not effects:
        raise OperatorError(
            f"{app} has no effects: none of its actors starts an effect or has an @on_result "
            "method."
        )
    functions = marked_functions(loaded, modules or (app.partition(":")[0],))
    target = find_cluster(directory, connect)
    connect = target.awaited_address_list()
    allowed = [each for value in webhook_allow for each in value.split(",") if each]
    if target.is_for_development:
        allowed += LOOPBACK
    resources, service = AsyncExitStack(), Service(connect, as_json=json)
    for id, cls in effects.items():
        if cls is Webhook and id not in functions:
            functions[id] = _webhook_function(resources, webhook_secrets, allowed, service)
    unhandled = ", ".join(cls.__name__ for id, cls in effects.items() if id not in functions)
    if not functions:
        raise OperatorError(
            f"No function runs {unhandled}: mark one with @runs, and name its module, as in "
            f"`leftfold work {app} effects`."
        )
    # The command line of the process for suspects.
    arguments = [app, *modules, f"--connect={connect}"]
    if json:
        arguments.append("--json")
    if webhook_secrets is not None:
        arguments.append(f"--webhook-secrets={webhook_secrets}")
    arguments += [f"--webhook-allow={each}" for each in allowed]
    if send_webhooks:
        arguments.append("--send-webhooks")
    # That process loads the same app, so it needs as much memory as this one has used so far.
    loaded_bytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
    names = [effects[id].__name__ for id in functions]
    trials = Trials(partial(_start_for_trials, arguments, folder, loaded_bytes), names)
    with service:
        cluster = service.cluster
        worker = Worker(
            loaded,
            functions,
            cluster,
            concurrency,
            concurrency_per_host,
            trials,
            sends_webhooks=send_webhooks,
        )
        run = partial(_run, worker, resources, grace_s or inf, trials_fd)
        if trials_fd is not None:
            service.run(run, "The process for suspects has ended.", dict)
            return 0
        remainder = f" Other workers have to run {unhandled}." if unhandled else ""
        service.report("info", f"Running {', '.join(names)} for {connect}.{remainder}")
        service.run(run, "Effects finished: {finished}.", lambda: {"finished": worker.finished})
    return 0


def _start_for_trials(
    arguments: list[str], folder: Path, needed_bytes: int, descriptor: int
) -> subprocess.Popen[bytes]:
    """Start this command again, as the separate process that runs *suspects*: effects that may have
    killed earlier workers (runtime/worker/trials.py)."""
    if available_bytes() < needed_bytes:  # The kernel might kill the worker too.
        raise OperatorError(f"it needs {needed_bytes >> 20:,} MiB of free memory")
    command = [sys.executable, "-P", "-m", "leftfold.tools", "work", *arguments]
    return subprocess.Popen(
        tied_to_parent([*command, f"--trials-fd={descriptor}"]),
        cwd=folder,
        stdin=subprocess.DEVNULL,
        pass_fds=[descriptor],
        process_group=0,  # Ctrl-C is for the worker, which then waits for the attempt.
    )


async def _run(
    worker: Worker, resources: AsyncExitStack, grace_s: float, trials_fd: int | None
) -> None:
    """Run the worker under its watchdog. With `trials_fd`, this is the process for suspects, and it
    runs only the effects that arrive on that descriptor."""
    cluster = worker.cluster
    # With Python's few threads, one effect's slow calls would hold up those of all others.
    install_pool(worker.concurrency + SPARE_THREADS)
    if has_heartbeats(worker.app.messages):
        HeldLeases(worker.leases).renew_in_thread(cluster)
    hand_back = partial(HeldLeases(worker.unreported_leases).hand_back_before_exit, cluster)
    watchdog = Watchdog(
        worker.functions.values(), worker.lease_s, cluster.report, grace_s, hand_back
    )
    worker.postpone_exit = watchdog.postpone_exit
    async with watchdog.watching(), resources:
        if trials_fd is not None:
            await worker.run(
                partial(serve_trials, trials_fd, worker.trials.classes, worker.run_leased)
            )
            return
        reminder = asyncio.create_task(warn_of_missing_functions(worker))
        resources.callback(reminder.cancel)
        await worker.run()


def _webhook_function(
    resources: AsyncExitStack, file: Path | None, allowed: list[str], service: Service
) -> Function:
    """Return the built-in function that sends webhooks. Its HTTP client is closed with
    `resources`."""
    try:
        from ...runtime.worker import webhook
        from ...runtime.worker.webhook_secrets import SECRET_VARIABLE, Secrets, signing_keys
    except ModuleNotFoundError as error:
        raise OperatorError(
            f"{error.name} is not installed: install leftfold with its extra [webhooks]."
        ) from None
    client = webhook.new_client(allowed)
    if not webhook.has_aiohttp():
        advice = "install leftfold with its extra [webhooks]"
        service.report("warning", f"Webhooks are slow without a recent aiohttp: {advice}.")
    default = signing_keys(os.environ.get(SECRET_VARIABLE, ""))
    secrets = Secrets(default, file, lambda text: service.report("warning", text))
    resources.push_async_callback(client.aclose)
    return webhook.WebhookSender(client, secrets).send
