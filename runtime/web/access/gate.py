"""Where every request of the web is judged, whether it comes by HTTP, from a page or for a stream.

The *policy* is the rules of access under the app's active build (policy.py). `admit` does all of a
request's waiting first, and starts over if the policy has changed meanwhile. A request is then
judged and sent within one step of the event loop: at once, or when it leaves a page's queue.
A *page* is a browser's WebSocket, and a *stream* is a connection for server-sent events. A *guest*
is not logged in. The *reserve* is the last part of each shared limit, which guests may not use
(user_reserve.py).

Guarantee: no verdict is older than the request's last wait here. Only the login is checked earlier:
once for an HTTP call, and at intervals for a page or a stream, which is closed when its login ends.

Whatever depends on the actors' state is left to the replicas, which run the guards. CONTRIBUTING.md says
where a new check goes.

A command or a query passes these steps:

    log_in    turns a token into a `Client`
    admit     waits for a current policy, and for the lookups that the verdict needs
    judge     returns a `Permit` or a `Refusal`, and charges the client's quota

A client is *restricted* if the reserve applies to it. Its *account* is the name under which its
quota is kept; an HTTP client without one has no quota. A *will* is a command that runs when its
caller has left. A *live query* is one whose answer a page is sent again whenever it changes. A
`Permit` has a *stamp*, which tells a replica on which build's rules the verdict has relied.

After the waiting, the class has the verdicts on calls, on subscriptions, and on connections and
rates. Its last part takes the news from the cluster: a new connection, a confirmed policy, and the
answers to the web server's regular *poll* for changes and for the usage of the shared limits.
"""

import asyncio
from collections.abc import Callable
from functools import cached_property
from http import HTTPStatus
from typing import TypeVar

from ....actors.protocol.slot_layout import Status
from ....actors.system_messages.web_requests import Changes
from ..cluster.cluster_calls import ClusterCalls
from ..cluster.cluster_link import ClusterLink
from ..config import WebConfig
from ..messages.exposure import Exposure
from .actor_quota import ActorQuota, Command, Findings
from .client import Client
from .gate_requests import Call, GateRequest, Permit, Purpose
from .guest_window import GuestWindow
from .logins import LoginRequest, Logins
from .policy import Policy, Refusal, Verdict
from .quotas import UNLIMITED, Quotas
from .user_reserve import UserReserve

T = TypeVar("T")
OVER_LIMIT = HTTPStatus.TOO_MANY_REQUESTS
NO_ROOM_FOR_GUESTS = Refusal(
    OVER_LIMIT, "There is no room for guests at the moment: log in, or try again later.", retry_s=10
)
NO_CONNECTION_FOR_GUESTS = NO_ROOM_FOR_GUESTS._replace(retry_s=5)
UNMARKED_WILL = Refusal(
    Status.FORBIDDEN,
    "The web server has --user-reserve-percent, so a guest's leave command needs `leaves=True`: "
    "mark the command if it creates no data, or log in.",
)
UNCONFIRMED_REPLIES = Refusal(Status.WINDOW_EXCEEDED, "")
"""Refuses a guest's command while memory is short, until the page has confirmed earlier replies."""
TOO_MANY_ACTORS = Refusal(
    OVER_LIMIT, "this user has created too many actors: try again later", retry_s=60
)
TOO_MANY_CONNECTIONS = Refusal(OVER_LIMIT, "This user has too many connections.", retry_s=5)
TOO_MANY_PAGES = Refusal(OVER_LIMIT, "This user has opened too many pages within an hour.")
CREATING = Purpose.COMMAND, Purpose.WILL
"""The calls that may create an actor."""


class Gate:
    """The judge of all requests. It owns the policy, the callers' quotas, and the reserve for
    users."""

    def __init__(
        self,
        config: WebConfig,
        policy: Policy,
        link: ClusterLink,
        calls: ClusterCalls,
        warn: Callable[[str], None],
        poll_soon: Callable[[], None],
    ) -> None:
        self.policy = policy
        self.logins = Logins(config, warn, calls.wait_for_timers)
        self.is_open = False
        """Whether the policy comes from the cluster, and the events that the cluster retains have
        arrived. If readers could subscribe from "now" before that, those old events would look new
        to them."""
        self._is_confirmed = False
        """Whether the policy has been compared with the active build on this connection."""
        self._became_ready = asyncio.Event()
        self.limits, self._link, self._poll_soon = config.limits, link, poll_soon
        self._quotas = Quotas(config.limits)
        self._actor_quota = ActorQuota(calls, self._quotas)
        self._reserve = UserReserve(config.limits.user_reserve_percent, warn)
        self._guest_window = GuestWindow()
        self._connections = 0

    @property
    def exposure(self) -> Exposure:
        """The messages of the build that is served."""
        return self.policy.exposure

    @cached_property
    def _clock(self) -> Callable[[], float]:
        """The time of the running loop."""
        return asyncio.get_running_loop().time

    # Waiting

    async def log_in(
        self, token: str, request: LoginRequest, guest_id: str, *, is_page: bool
    ) -> Client | None:
        """Return the client that this token identifies, or None if the token is not accepted.
        Raises LoginFailed."""
        principal = await self.logins.check(token, request)
        if principal is None:
            return None
        account = principal.account(guest_id)
        quota = self._quotas.of(account) if account or is_page else UNLIMITED
        is_restricted = self._reserve.applies_to(principal)
        return Client(token, request, principal, account, quota, is_restricted, is_page)

    async def admit(self, request: GateRequest[T]) -> T:
        """Wait for all that a request needs, and then return the result of its `send`."""
        while True:
            if not self.is_ready(request.needs_leader):
                await self.wait_until_ready(request.needs_leader)
            policy = self.policy
            window_sizes = await self._prepare(request, policy)
            if policy is self.policy and self.is_ready(request.needs_leader):
                break
        if window_sizes:
            self._guest_window.enter(request.client, window_sizes)
        return request.send()

    def is_ready(self, needs_leader: bool) -> bool:
        """Whether the policy is current. Only a leader can confirm that after an outage."""
        return self.is_open and (self._is_confirmed or not needs_leader)

    async def wait_until_ready(self, needs_leader: bool) -> None:
        """Wait for a current policy."""
        while not self.is_ready(needs_leader):
            await self._became_ready.wait()

    async def _prepare(self, request: GateRequest[T], policy: Policy) -> list[int]:
        """Await everything else that the verdict needs.

        Returns the sizes of the commands that must be counted in the window for guests
        (guest_window.py).
        """
        await request.read(policy)
        client, actor_quota = request.client, self._actor_quota
        # A caller with a quota is charged for new actors, so find out which ones exist.
        to_look_up: list[Command] = []
        if client.account:
            for call in request.calls:
                if call.purpose not in CREATING:
                    continue
                route = policy.exposure.commands.get(call.message_id)
                if route and actor_quota.needs_lookup(route, call.key, request.findings):
                    to_look_up.append((route, call.key))
        if to_look_up:
            request.findings |= await actor_quota.look_up(client, to_look_up, self._link.connected)
        await request.look_up()
        # An HTTP client needs no window, since it has one request at a time.
        if not (client.is_restricted and client.is_page):
            return []
        sizes = [call.size_bytes for call in request.calls if call.purpose is not Purpose.QUERY]
        # This wait comes last, so that the room in the window is still free when it is taken.
        if sizes:
            await self._guest_window.wait_for_place()
        return sizes

    # Verdicts on commands and queries

    def screen(self, client: Client, call: Call) -> Refusal | None:
        """Make the checks that charge the caller nothing.

        `judge` repeats them. A protocol may also call this early, to refuse a call before it is
        decoded or queued.
        """
        is_command = call.purpose is not Purpose.QUERY
        refusal = self.policy.check_call(client.principal, call.message_id, is_command=is_command)
        if refusal or not client.is_restricted or call.purpose not in CREATING:
            return refusal
        # This is a guest's call that may add to the state, so the reserve applies.
        is_for_leaving = call.message_id in self.policy.leaving
        # A will runs later, when the gate can no longer refuse it, however short of room the
        # cluster is by then. So it must promise to need no room, with `leaves=True`.
        if call.purpose is Purpose.WILL and not is_for_leaving:
            return UNMARKED_WILL
        # A guest who is present must be able to leave, even while other commands are refused.
        leaves_now = is_for_leaving and call.purpose is Purpose.COMMAND
        if self._reserve.refuses_commands and not leaves_now:
            return NO_ROOM_FOR_GUESTS
        return None

    def judge(self, client: Client, call: Call, findings: Findings) -> Permit | Refusal:
        """The verdict on a call that `admit` has prepared. It charges the caller, so ask only once."""
        is_query = call.purpose is Purpose.QUERY
        if client.is_restricted and not is_query and self._reserve.refuses_window(call.unanswered):
            # `admit` has counted this command in the window, and the cluster will not reply to it.
            self._guest_window.answered(client)
            return UNCONFIRMED_REPLIES
        if refusal := self.screen(client, call):
            return refusal
        exposure = self.policy.exposure
        route = (exposure.queries if is_query else exposure.commands)[call.message_id]
        if call.purpose in CREATING:
            if client.is_restricted:  # While guests write, the usage is polled often.
                self._poll_soon()
            if client.account and not self._actor_quota.charge(client, route, call.key, findings):
                return TOO_MANY_ACTORS
        return Permit(route, self.policy.stamps[call.message_id])

    def stamp_of(self, message_id: int) -> int:
        """Return the stamp (see `Policy.stamps`) for another run of a live query.

        The query need not be judged again, since its page is closed when the policy changes.
        """
        return self.policy.stamps.get(message_id, 0)

    # Verdicts on subscriptions

    def judge_subscription(
        self, client: Client, actor_type: int, message_id: int, key: bytes | None
    ) -> Refusal | None:
        """The refusal of a subscription to events. Each event also has an audience (event_stream.py)."""
        return self.policy.check_subscription(client.principal, actor_type, message_id, key)

    def judge_subscription_count(self, count: int) -> Refusal | None:
        """Refuse a page that has `count` subscriptions and live queries, if it may add no more."""
        count_max = self.limits.subscriptions_max
        if count < count_max:
            return None
        return Refusal(
            OVER_LIMIT, f"A page has at most {count_max} subscriptions and live queries."
        )

    def judge_live_query(self, client: Client, count: int) -> Refusal | None:
        """Return the refusal, if a permitted query may not stay live. `count` is the number of
        live queries in the whole web server."""
        count_max = self.limits.caller_live_queries_max
        if client.quota.live_queries >= count_max:
            return Refusal(OVER_LIMIT, f"A user has at most {count_max} live queries.")
        has_room = self.has_room_for(client, count, self.limits.live_queries_max)
        return None if has_room else NO_ROOM_FOR_GUESTS

    def predict(self, client: Client, actor_type: int, message_id: int, event: int = 0) -> Verdict:
        """Predict whether a page may send a command, or receive `event` if `message_id` is 0."""
        if not message_id:
            if event and (actor_type, event) not in self.policy.needs_key:
                # Pages get other events of this actor class, but not this event.
                return Verdict.REFUSED
            return self.policy.may_receive(client.principal, actor_type, event)
        refusal = self.screen(client, Call(Purpose.COMMAND, message_id))
        # A limit is temporary, and says nothing about access.
        if refusal and refusal.status != OVER_LIMIT:
            return Verdict.REFUSED
        return self.policy.may_call(client.principal, message_id)

    # Verdicts on connections, sessions and rates

    @property
    def free_connections(self) -> int:
        """How many more pages and streams the web server takes."""
        return self.limits.connections_max - self._connections

    def connect(self, client: Client) -> Refusal | None:
        """Count a page or a stream until `disconnect`, unless it is refused."""
        if not self.has_room_for(client, self._connections, self.limits.connections_max):
            return NO_CONNECTION_FOR_GUESTS
        if client.account and not self._quotas.connect(client.account, client.quota):
            return TOO_MANY_CONNECTIONS
        self._connections += 1
        return None

    def disconnect(self, client: Client) -> None:
        """Release what `connect` has counted."""
        self._connections -= 1
        if client.account:
            self._quotas.disconnect(client.account, client.quota)

    def take_session(self, client: Client, session: bytes) -> Refusal | None:
        """Charge a page for a session. A presence is charged in the same way, since the cluster
        keeps it for as long as a session."""
        return None if client.quota.take_session(session, self._clock()) else TOO_MANY_PAGES

    def judge_lasting_session(self, client: Client) -> Refusal | None:
        """Judge a request for a session that cannot be evicted, which only older scripts make."""
        if not client.is_restricted:
            return None
        self._poll_soon()
        return NO_ROOM_FOR_GUESTS if self._reserve.refuses_lasting_sessions else None

    def take_request(self, client: Client) -> Refusal | None:
        """Charge an HTTP request to its caller's rate."""
        if not client.account or client.quota.requests.take(self._clock()):
            return None
        rate = self.limits.requests_per_s_max
        return Refusal(OVER_LIMIT, f"A caller may send {rate} requests a second.", retry_s=1)

    def throttle(self, client: Client, count: int) -> float:
        """Charge this many requests to the caller's rate, even if that overdraws it. Returns the
        seconds until the rate has made up for them."""
        return client.quota.requests.borrow(count, self._clock())

    @property
    def refuses_guests(self) -> bool:
        """Whether guests' commands are refused, because only the reserve is left of a limit that
        they might use."""
        return self._reserve.refuses_commands

    def has_room_for(self, client: Client, used: int, limit: int) -> bool:
        """Whether the reserve lets a client use more of one of the web server's own limits."""
        return not (client.is_restricted and self._reserve.is_reached(used, limit))

    # News from the cluster

    def reconnected(self) -> None:
        """Require the policy to be confirmed again, since a release may have happened while there
        was no connection."""
        self._is_confirmed = False

    def confirm_policy(self) -> None:
        """Confirm the policy, now that the build which is active on this connection is loaded, or
        cannot be."""
        if not self._is_confirmed:
            self._is_confirmed = True
            self._wake_waiting()

    def open(self) -> None:
        """Open the gate, now that all retained events have arrived."""
        self.is_open = True
        self._wake_waiting()

    def close(self) -> None:
        """Close the gate while the events are fetched again, for another policy or cluster."""
        self.is_open = False

    def _wake_waiting(self) -> None:
        self._became_ready.set()
        self._became_ready = asyncio.Event()

    def cluster_replaced(self) -> None:
        """Forget which actors exist."""
        self._actor_quota.reset()

    def command_answered(self, client: Client) -> None:
        """Record that the cluster has replied to a page's command."""
        if client.is_restricted:
            self._guest_window.answered(client)
            self._poll_soon()

    def take_report(self, index: int, changes: Changes | None) -> None:
        """Take the answer to a poll, which includes every command that was answered before it."""
        self._guest_window.reported(self._clock())
        if changes is None:
            return
        self._reserve.follow(changes.usage)
        if self.logins.config.caller_of is not None:
            self._actor_quota.note_poll(index, changes.created_index)

    async def charge_creations(self) -> None:
        """Charge for the actors that the cluster reports, until cancelled."""
        await self._actor_quota.charge_reported(lambda: self.exposure.commands)
