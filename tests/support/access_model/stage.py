"""What a history acts on: a simulated replica, a web server, the login service and the clients."""

import contextlib
from math import inf

from attrs import evolve
from simulated_cluster import backups
from simulated_cluster.builds import Loader

from leftfold.actors.protocol.guest_sessions import PAGE_MARK
from leftfold.runtime.web.config import WebConfig, WebLimits

from . import apps
from .judge import Judge, after, require
from .logins import MARKER, SHARED_TOKENS, LoginService
from .model import (
    ACTORS_MAX,
    GUEST,
    GUEST_TIMERS_MAX,
    RECHECK_S,
    RELEASE_S,
    TIMERS_MAX,
    Room,
    World,
)
from .wire import HttpConnection

USERS = ("ann", "anna", "bob")
"""One name contains another."""
ROOMS = [Room(cls, key) for cls in apps.CLASSES for key in ("ann", "bob")]
INBOXES = [Room("Inbox", key) for key in ("ann", "bob")]
NO_ACTOR = Room("App", "")
"""Where the app's functions are."""
GRACE_S = 0.75
SETTLE_S_MAX = 8
LIMITS = WebLimits(
    requests_burst_max=100_000,
    caller_actors_per_hour_max=ACTORS_MAX,
    silence_s_max=600,
    user_reserve_percent=100 - 100 * GUEST_TIMERS_MAX // TIMERS_MAX,
)


class Stage:
    def __init__(self, cluster, site, releases, rng):
        self.cluster, self.site, self.rng = cluster, site, rng
        self.logins = LoginService(cluster, rng)
        self.visitors = [self.logins.visitor(caller) for caller in (*USERS, GUEST, GUEST)]
        self.pages, self.streams, self.calls = [], [], []
        self.wills = {}
        """By caller, room and method, since a second will would replace the first."""
        self.ids = _ids_of(cluster.build)
        self.active = 0
        self.previous = None
        """The numbers of the active build, and of the one that a rollback would activate."""
        self.unreleased = list(range(1, apps.BUILDS))
        self.backup = None
        self.founders = 0
        self._releases = releases
        (self._served,) = rng.choices(("alias", "listing", "app"), (1, 2, 7))
        """The attribute that has the web server's App. The replicas run `app`."""
        in_force = [self._as_served(rules) for rules in releases]
        world = World(in_force[0], {}, frozenset())
        self.judge = Judge(cluster, in_force, world)
        self._back_end = cluster.open_client()

    def _as_served(self, release):
        if self._served == "app":
            return release
        listed = frozenset(apps.MESSAGES if self._served == "listing" else ())
        return {
            cls: rules.served_with(self._releases[0][cls], listed) for cls, rules in release.items()
        }

    def note(self, text):
        self.cluster.note(text)

    def new_session(self):
        """An id as the script chooses it, or without its mark."""
        mark = self.rng.choice((PAGE_MARK, b""))
        return mark + self.rng.randbytes(16 - len(mark))

    def manage(self, room, method, **fields):
        """Run a command of the back end."""
        request = self.judge.request("command", None, room, method, **fields)
        self.note(f"the back end calls {method} of {room} with {request.fields!s:.200}")
        cls, key = room or ("Desk", 0)
        fields = request.fields
        if cls == "Inbox":  # It has no commands.
            cls, key, fields = "Desk", 0, fields | {"key": key}
        command = getattr(getattr(self.cluster.build, cls), method)(**fields)
        with self.judge.changing_to(after(self.judge.world, request)):
            self.cluster.complete(self._back_end.ask(key, command))
        request.completed_s = self.cluster.now_s

    def set_clock(self, method, **fields):
        """Let the back end change the number of timers, and the web server learn of it."""
        command = getattr(self.cluster.build.Clock, method)(**fields)
        self.cluster.complete(self._back_end.ask(0, command))
        self.cluster.run(RELEASE_S)

    def open_vault(self, key):
        """The back end creates it, so that no user's quota is charged."""
        self.cluster.complete(self._back_end.ask(key, self.cluster.build.Vault.open()))

    def settle(self):
        """Run until every client has all that the model says it must get."""
        deadline_s = self.cluster.now_s + SETTLE_S_MAX
        pause_s = 0.004
        while True:
            self.cluster.run(pause_s)
            self.judge.read_ledger()
            clients = *self.calls, *self.pages, *self.streams
            awaited = next((each for client in clients for each in client.awaited()), None)
            if awaited is None:
                return
            require(self.cluster.now_s < deadline_s, "something allowed is withheld", awaited)
            pause_s = min(2 * pause_s, 0.1)

    # The operator

    @contextlib.contextmanager
    def disruption(self):
        self.judge.calms.append((self.judge.calm_since_s, self.cluster.now_s))
        self.judge.calm_since_s = inf
        yield
        self.settle()
        self.judge.calm_since_s = self.cluster.now_s

    def start_web_server(self, number):
        """Start it with the files of this build, which need not be the active one."""
        build = apps.build(self._releases, number if self._served == "app" else 0)
        logins = self.logins
        config = WebConfig(
            app=build.name.replace(":app", f":{self._served}"),
            app_build=Loader(
                build, self.cluster[1].config.limits.entry_bytes_max, {}
            ).offered.names,
            app_directory=build.directory,
            caller_of=logins.caller_function(),
            file_tokens=tuple(SHARED_TOKENS.values()) if logins.uses_cookies else (),
            trusted_proxies=logins.trusted_proxies,
            recheck_s=RECHECK_S,
            grace_s=GRACE_S,
            limits=LIMITS,
        )
        self.site.start(config, getattr(build, self._served))

    def wait_for_web_server(self):
        """Run until it reaches the cluster, and has had the time to learn of a release."""
        deadline_s = self.cluster.now_s + SETTLE_S_MAX
        while (status := self._health()) != 200:
            require(self.cluster.now_s < deadline_s, "the web server is not healthy", status)
            self.cluster.run(0.05)
        self.cluster.run(RELEASE_S)

    def _health(self):
        statuses = []
        connection = HttpConnection(self.site, "127.0.0.1")
        connection.send("/healthz", {}, "", lambda status, _: statuses.append(status))
        self.cluster.run_until(lambda: statuses)
        connection.close()
        return statuses[0]

    @contextlib.contextmanager
    def activating(self, number, world=None):
        """The block makes this build the active one."""
        self.note(f"build {number} is activated: {self.judge.releases[number]}")
        world = evolve(world or self.judge.world, rules=self.judge.releases[number])
        with self.disruption(), self.judge.changing_to(world):
            self.previous, self.active = self.active, number
            yield apps.build(self._releases, number)
            self.wait_for_web_server()

    def restart_replica(self, build=None):
        """It crashes, so that some replies are lost."""
        self.judge.read_ledger()
        self.cluster[1].kill()
        self.cluster[1].start(build)
        self.cluster.wait_until_ready()

    def wait_until_active(self, build):
        replica = self.cluster[1]
        self.cluster.run_until(lambda: replica.machine.app.written is build.app, "it is active")

    def back_up(self):
        self.judge.read_ledger()
        self.backup = backups.back_up(self.cluster[1]), self.judge.log.copy(), self.active

    @contextlib.contextmanager
    def restoring(self):
        """This brings back the members and the rules of that time. No replica runs in the block."""
        backup, log, number = self.backup
        self.cluster.complete(self._back_end.aclose())
        self.settle()
        self.check_journal()
        self.wills = dict.fromkeys(self.wills)
        with self.activating(number, log.world) as self.cluster.build:
            restored = backups.restore(self.cluster, backup)
            yield
            self.judge.restored_s = self.cluster.now_s
            restored.start()
            self.cluster.wait_until_ready()
            self.judge.log = log
            for stream in self.streams:
                stream.subscription.received &= log.ran.keys()
        self.calls.clear()
        self.previous = self.backup = None
        self._back_end = self.cluster.open_client()

    # The checks that need no client

    def check_journal(self):
        files = (self.cluster[1].directory / "journal").iterdir()
        journal = b"".join(file.read_bytes().rstrip(b"\0") for file in files)
        require(MARKER.encode() not in journal, "the log holds a credential", MARKER)
        for text, request in self.judge.commands.items():
            if request.login and not self.judge.may_be_logged(request):
                self.judge.seen["command kept out of the log"] += 1
                require(text.encode() not in journal, "the log holds a refused command", request)

    def finish(self):
        """Let everyone leave, and check their wills and all output."""
        self.settle()
        for client in (*self.pages, *self.streams):
            client.close()
        if self.wills:
            self.cluster.run(2 * GRACE_S)
        for will in filter(None, self.wills.values()):
            is_missing = not self.judge.has_run(will) and self.judge.is_will_owed(will)
            require(not is_missing, "an allowed will has not run", will)
        self.check_journal()
        wrong = self.logins.wrong_addresses
        require(not wrong, "the caller function got a wrong address", wrong[:1])
        before, leak, _ = self.site.output.getvalue().partition(MARKER)
        require(not leak, "the output holds a credential", before[-80:] + leak)


def _ids_of(build):
    """By class, and by class and message. They follow from the names, so all builds agree."""
    ids = {actor.name: id for id, actor in build.app.actor_types.items()}
    for id, route in (build.app.commands | build.app.queries).items():
        ids[route.actor.name, route.method.name.rpartition(".")[2]] = id
    for cls in (*apps.CLASSES, "Inbox"):
        ids[cls, "Said"], _ = build.app.encode(getattr(build, f"{cls}Said")(""))
    ids["Vault", "Said"], _ = build.app.encode(build.VaultSaid())
    return ids
