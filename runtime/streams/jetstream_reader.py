"""Reads a JetStream stream from a given sequence number on, through an ephemeral consumer.

It makes the pull requests itself, since `fetch` of nats-py sets a timer for each message, which
would take most of an import's time.

Nothing is acknowledged, so the server does not deliver a message again if it gets lost on the way.
That must not look like a message that the stream itself has lost. So the deliveries are counted,
and a missing one raises ConnectionError.
"""
# nats-py leaves some parameters without types:
# pyright: reportUnknownMemberType=false

import asyncio
import json
import os
from contextlib import suppress

from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.js import api
from nats.js.errors import NotFoundError

from .stream import BATCH_MAX, TIMEOUT_S

CONSUMER_IDLE_S = 60.0
PULL_BYTES = 8 << 20
LOST = "messages were lost on the way"


class PullReader:
    """One consumer, for one connection."""

    _subscription: Subscription
    _ended: asyncio.Future[Msg | None]
    """Completes when the current pull request ends: with None if its batch is full, and otherwise
    with the server's status message."""

    def __init__(self, client: Client, stream: str) -> None:
        self._client, self._stream = client, stream
        self._jetstream = client.jetstream(timeout=TIMEOUT_S)
        self._name, self._inbox = f"leftfold-{os.urandom(8).hex()}", client.new_inbox()
        self._pulls = 0
        """The number of the latest pull request, which is part of its reply subject."""
        self._delivered = 0
        """How many messages `pull` has returned so far."""
        self._batch = 0
        """How many messages the latest pull request has asked for."""
        self._received: list[Msg] = []
        self._is_requested = False

    async def open(self, first: int) -> None:
        """Create the consumer."""
        config = api.ConsumerConfig(
            name=self._name,
            deliver_policy=api.DeliverPolicy.BY_START_SEQUENCE,
            opt_start_seq=first,
            ack_policy=api.AckPolicy.NONE,
            inactive_threshold=CONSUMER_IDLE_S,
            mem_storage=True,
            num_replicas=1,
        )
        await self._jetstream.add_consumer(self._stream, config)
        self._subscription = await self._client.subscribe(f"{self._inbox}.*", cb=self._receive)

    async def close(self) -> None:
        """Delete the consumer, since a stream may limit their number."""
        await self._subscription.unsubscribe()
        with suppress(NotFoundError):
            await self._jetstream.delete_consumer(self._stream, self._name)

    async def pull(self) -> list[tuple[int, bytes]]:
        """Return the sequence and the data of the next messages that the stream has now."""
        if not self._is_requested:
            await self._request()
        async with asyncio.timeout(TIMEOUT_S):
            status = await self._ended
        received, self._received = self._received, []
        self._is_requested = False
        # The batch was full, so request the next one, which arrives while this one is processed.
        if status is None:
            await self._request()
        if status is not None and not received:
            headers = status.headers or {}
            # 404 and 408 only say that there are no messages, or that none came in time.
            if headers.get("Status") not in ("404", "408"):
                raise ConnectionError(headers.get("Description", "its consumer is gone"))
        messages: list[tuple[int, bytes]] = []
        for message in received:
            # The reply subject is
            # $JS.ACK.[DOMAIN.ACCOUNT.]STREAM.CONSUMER.DELIVERIES.SEQUENCE.DELIVERY.TIME.PENDING.
            # SEQUENCE numbers the stream's messages, and DELIVERY this consumer's deliveries.
            tokens = message.reply.split(".")
            sequence_at = 5 if len(tokens) == 9 else 7
            self._delivered += 1
            if int(tokens[sequence_at + 1]) != self._delivered:
                raise ConnectionError(LOST)
            messages.append((int(tokens[sequence_at]), message.data))
        return messages

    async def wait(self, seconds: float) -> None:
        """Wait this long for a message, which the next `pull` returns."""
        if not self._is_requested:
            await self._request(1, seconds)
        await asyncio.wait([self._ended], timeout=seconds)

    async def _request(self, batch: int = BATCH_MAX, wait_s: float = 0.0) -> None:
        self._pulls, self._batch, self._is_requested = self._pulls + 1, batch, True
        self._ended = asyncio.get_running_loop().create_future()
        bytes_max = max(PULL_BYTES, 2 * self._client.max_payload)
        patience = {"expires": round(wait_s * 1e9)} if wait_s else {"no_wait": True}
        request = json.dumps({"batch": batch, "max_bytes": bytes_max, **patience})
        subject = f"{api.DEFAULT_PREFIX}.CONSUMER.MSG.NEXT.{self._stream}.{self._name}"
        await self._client.publish(subject, request.encode(), f"{self._inbox}.{self._pulls}")

    async def check(self) -> None:
        """Raise ConnectionError unless everything that the consumer has delivered has arrived."""
        delivered = (await self._jetstream.consumer_info(self._stream, self._name)).delivered
        if delivered and delivered.consumer_seq != self._delivered + len(self._received):
            raise ConnectionError(LOST)

    async def _receive(self, message: Msg) -> None:
        if message.reply:  # Only a message of the stream has a reply subject.
            self._received.append(message)
            if len(self._received) >= self._batch and not self._ended.done():
                self._ended.set_result(None)
        elif message.subject == f"{self._inbox}.{self._pulls}" and not self._ended.done():
            self._ended.set_result(message)  # This is a status message, which ends the pull.
