"""A worker runs functions of both kinds, no more at a time than it may, and reports how they ended."""

import asyncio
import threading

import httpx
import pytest
import standardwebhooks
from apps.charging import Buy, Charged, Order, app
from outside import FoldedCluster, until

from leftfold.actors.errors import UnreadableVersion
from leftfold.actors.protocol.system_requests import ListEffects
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.webhook import Response, Webhook
from leftfold.runtime.worker.process import Worker
from leftfold.runtime.worker.webhook import WebhookSender, signing_key


def worker_with(function, effects, concurrency=3):
    cluster = FoldedCluster(app)
    for _ in range(effects):
        cluster.fold.ask("a", Buy(1))
    return Worker(app, {3: function}, cluster, concurrency)


def rows(worker):
    return worker.cluster.fold.ask_system(ListEffects()).rows


def test_it_leases_what_it_has_room_for_and_finishes_that_before_it_ends():
    entered, go_on = [], threading.Event()

    def charge(effect, key):
        entered.append(key)
        go_on.wait()
        return Charged(key)

    async def main():
        task = asyncio.create_task(worker.run())
        await until(lambda: len(entered) == 3, task)
        task.cancel()
        await until(lambda: worker.cluster.said)
        go_on.set()
        await until(lambda: task.done() and worker.finished == 3)

    worker = worker_with(charge, 10)
    asyncio.run(main())

    assert sorted(worker.cluster.fold.actor(Order, "a").results) == sorted(entered)
    assert [row.attempts for row in rows(worker)] == [0] * 7


def test_an_effect_whose_thread_always_hangs_leaves_room_for_others():
    go_on = threading.Event()

    def charge(effect, key):
        return go_on.wait() if effect.order == "a" else Charged(key)

    async def main():
        task = asyncio.create_task(worker.run())
        for _ in range(2):
            await until(lambda: rows(worker)[0].phase == "running", task)
            worker.cluster.fold.advance(seconds=2)
        worker.cluster.fold.ask("b", Buy(1))
        await until(lambda: worker.finished, task)
        assert rows(worker)[0].attempts == 2 and "has not ended" in worker.cluster.said[0]

    worker = worker_with(charge, 1)
    asyncio.run(main())
    go_on.set()


async def hangs(effect, key):
    await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("function", "error"),
    [
        (hangs, "no result within the lease of 1 s"),
        (lambda *_: 1 / 0, "ZeroDivisionError"),
        (lambda *_: next(iter(())), "StopIteration"),
        (lambda *_: None, "Charge does not promise NoneType"),
        (lambda *_: Charged(7), "Expected `str`, got `int`"),
        (lambda *_: Charged("x" * 70_000), "49152 are allowed"),
    ],
)
def test_a_function_that_fails_costs_one_attempt_and_leaves_its_error(function, error):
    async def main():
        await until(lambda: rows(worker)[0].phase == "paused", asyncio.create_task(worker.run()))

    worker = worker_with(function, 1)
    asyncio.run(main())

    assert error in rows(worker)[0].last_error and error in worker.cluster.said[0]


def test_older_code_runs_no_effect_without_a_new_field():
    with pytest.raises(UnreadableVersion, match="no field currency"):
        app.decode_whole(3, encode_body({"order": "a", "cents": 1, "currency": "JPY"}), 0)


def test_a_webhook_is_signed_and_repeated_only_where_that_may_help():
    secret, seen = "whsec_c2VjcmV0IG9mIGEgdGVzdA==", []

    def receive(request):
        seen.append(standardwebhooks.Webhook(secret).verify(request.content, dict(request.headers)))
        assert request.headers["Idempotency-Key"] == "key" and "cookie" not in request.headers
        body = httpx.ByteStream(bytes(99_999))
        return httpx.Response(int(request.url.path[1:]), headers={"Set-Cookie": "a=b"}, stream=body)

    sender = WebhookSender(
        httpx.AsyncClient(transport=httpx.MockTransport(receive)), signing_key(secret)
    )

    def send(status):
        return asyncio.run(sender.send(Webhook(f"http://127.0.0.1/{status}", '{"ä": 1}'), "key"))

    for status in (200, 302, 404):
        assert send(status) == Response(status, bytes(32 << 10))
    for status in (429, 503):
        with pytest.raises(ConnectionError, match=f"answered {status}"):
            send(status)
    assert seen == [{"ä": 1}] * 5
