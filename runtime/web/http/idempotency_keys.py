"""Refuses the idempotency keys of a caller who has none left, without writing to the log.

The cluster keeps the keys and enforces the quota. Once it has refused a caller, that caller's keys are
first looked up, many in one query. A key that the cluster knows is passed on, so a retry gets its
stored reply, whichever web server ran the command. Of the unknown keys, one per second is passed on
as a *probe*, to learn whether the caller has room again; the others are refused here.

A cluster whose memory or disk is full refuses a retry like any other command, although the first
attempt may have run. So after such a refusal the key is looked up too, and its stored reply is
fetched.
"""

import asyncio
import contextlib
from collections import OrderedDict

from attrs import define, evolve, field

from ....actors.codec.message_sizes import batch_bytes
from ....actors.protocol.slot_layout import Status
from ....actors.system_messages.web_requests import DIGEST_BYTES, NO_KEYS_LEFT, FindKeys, RunOnce
from ..cluster.cluster_calls import ANSWER_S_MAX, ClusterCalls, NoRoom, Response, system_reply

PROBE_S = 1.0
EXHAUSTED_MAX = 50_000
"""How many callers without keys are remembered."""
WRAPPER_BYTES = 128
"""The most that FindKeys and its frame add to the keys."""


@define(eq=False)
class IdempotencyKeys:
    """Runs the commands that come with a key."""

    calls: ClusterCalls
    _probe_at_s: OrderedDict[bytes, float] = field(factory=OrderedDict[bytes, float], init=False)
    """When the next unknown key is passed on, for each *account* without keys. An account is a
    caller's name, or a digest that names a guest."""
    _batch: tuple[list[bytes], asyncio.Task[list[bool]]] | None = field(default=None, init=False)
    """The keys of the next lookup, and the task that will send it."""

    async def needs_probe(self, key: bytes, account: bytes) -> bool:
        """Whether this key is new, although the caller or guest had none left."""
        return account in self._probe_at_s and not await self.may_be_used(key)

    async def run_once(
        self, request: RunOnce, caller: bytes, user: str, *, is_probe: bool
    ) -> Response | None:
        """The cluster's reply; None if the caller has no keys left. Raises TooLarge and NoRoom."""
        account = request.guest or caller
        if is_probe:
            if asyncio.get_running_loop().time() < self._probe_at_s.get(account, 0):
                return None
            self._postpone_probe(account)
        reply = await self._run_or_recall(request, caller, user)
        outcome = system_reply(RunOnce, reply)
        if outcome is not None and outcome.status == NO_KEYS_LEFT:
            self._postpone_probe(account)
            return None
        if is_probe:
            self._probe_at_s.pop(account, None)
        return reply

    async def _run_or_recall(self, request: RunOnce, caller: bytes, user: str) -> Response:
        try:
            return await self.calls.system_command(request, caller, user=user)
        except NoRoom:
            if (reply := await self.recall(request, caller)) is None:
                raise
            return reply

    async def recall(self, request: RunOnce, caller: bytes) -> Response | None:
        """The reply that is stored for the request's key, if there is one. It runs no command."""
        if not await self.may_be_used(request.key):
            return None
        # No actor takes an empty command, so full memory does not refuse it.
        empty = evolve(request.command, message_id=0, body=b"")
        reply = await self.calls.system_command(evolve(request, command=empty), caller)
        outcome = system_reply(RunOnce, reply)
        # If the empty command itself was tried, the key has expired since the lookup.
        has_expired = outcome is not None and outcome.status == Status.UNKNOWN_MESSAGE
        return None if has_expired else reply

    def _postpone_probe(self, account: bytes) -> None:
        self._probe_at_s[account] = asyncio.get_running_loop().time() + PROBE_S
        self._probe_at_s.move_to_end(account)
        if len(self._probe_at_s) > EXHAUSTED_MAX:
            self._probe_at_s.popitem(last=False)

    async def may_be_used(self, key: bytes) -> bool:
        """Whether a command may have run with this key. The query is sent after this call begins, so
        it sees every command that was answered before."""
        keys_max = (batch_bytes(self.calls.frame_bytes_max) - WRAPPER_BYTES) // DIGEST_BYTES
        if self._batch is None or len(self._batch[0]) >= keys_max:
            keys: list[bytes] = []
            self._batch = keys, asyncio.create_task(self._look_up(keys))
        keys, lookup = self._batch
        keys.append(key)
        offset = len(keys) - 1
        return (await asyncio.shield(lookup))[offset]

    async def _look_up(self, keys: list[bytes]) -> list[bool]:
        """Ask the cluster which keys it knows. The lookup starts in the next loop iteration, so all
        requests of this iteration share it."""
        self._batch = None
        answer = None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_S_MAX):
                _, answer = await self.calls.system_query(FindKeys(b"".join(keys)))
        # Without an answer, any of the keys may have been used.
        return [True] * len(keys) if answer is None else answer.used
