"""A worker runs sync and async functions within its concurrency limit, and reports outcomes."""

import asyncio
import base64
import decimal
import email.utils
import runpy
import sys
import threading
import time

import httpx
import pytest
import standardwebhooks
from apps.charging import Buy, Charged, Order, app
from paths import APPS
from services.external_services import FoldedCluster, until

from leftfold import (
    App,
    Command,
    Context,
    GaveUp,
    PermanentError,
    RetryAfter,
    actor,
    handler,
    message,
    on_result,
)
from leftfold.actors.errors import UnreadableVersion
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import (
    FailEffect,
    LeaseEffect,
    ListEffects,
    ReadyGroup,
)
from leftfold.actors.webhook import Response, Webhook
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.worker.process import Worker
from leftfold.runtime.worker.slots import Slot, Slots
from leftfold.runtime.worker.webhook import WebhookSender
from leftfold.runtime.worker.webhook_secrets import Secrets, signing_keys


def worker_with(function, effects, concurrency=3):
    cluster = FoldedCluster(app)
    for _ in range(effects):
        cluster.fold.ask("a", Buy(1))
    return Worker(app, {3: function}, cluster, concurrency)


def rows(worker):
    return worker.cluster.fold.ask_system(ListEffects()).rows


def test_a_worker_leases_up_to_its_concurrency_and_drains_before_it_exits():
    entered, release = [], threading.Event()

    def charge(effect, key):
        entered.append(key)
        release.wait()
        return Charged(key)

    async def main():
        task = asyncio.create_task(worker.run())
        await until(lambda: len(entered) == 3, task)
        task.cancel()
        await until(lambda: worker.cluster.logged)
        release.set()
        await until(lambda: task.done() and worker.finished == 3)

    worker = worker_with(charge, 10)
    asyncio.run(main())

    assert sorted(worker.cluster.fold.actor(Order, "a").results) == sorted(entered)
    assert [row.attempts for row in rows(worker)] == [0] * 7


@pytest.mark.campaign
def test_an_effect_whose_thread_always_hangs_leaves_room_for_others():
    release = threading.Event()

    def charge(effect, key):
        return release.wait() if effect.order == "a" else Charged(key)

    async def main():
        task = asyncio.create_task(worker.run())
        for _ in range(2):
            await until(lambda: rows(worker)[0].phase == "running", task)
            worker.cluster.fold.advance(seconds=2)
        worker.cluster.fold.ask("b", Buy(1))
        await until(lambda: worker.finished, task)
        assert rows(worker)[0].attempts == 2
        assert any("has not ended" in line for line in worker.cluster.logged)

    worker = worker_with(charge, 1)
    asyncio.run(main())
    release.set()


async def hangs(effect, key):
    await asyncio.Event().wait()


class Panic(BaseException):
    pass


def raising(error):
    def function(*_):
        raise error

    return function


def awaiting(function):
    async def call(*arguments):
        return function(*arguments)

    return call


async def cancels_itself(*_):
    asyncio.current_task().cancel()
    await asyncio.sleep(0)


async def exits_in_a_task(*_):
    await asyncio.gather(awaiting(sys.exit)(3))


def in_a_task_group(*errors):
    async def function(*_):
        async with asyncio.TaskGroup() as group:
            for error in errors:
                group.create_task(awaiting(raising(error))())

    return function


RAISED = [Panic, SystemExit, KeyboardInterrupt, GeneratorExit, asyncio.CancelledError]


@pytest.mark.parametrize(
    ("function", "error"),
    [
        (hangs, "no result within the lease of 1 s"),
        (lambda *_: 1 / 0, "ZeroDivisionError"),
        (lambda *_: next(iter(())), "StopIteration"),
        *((raising(cls()), cls.__name__) for cls in RAISED),
        *((awaiting(raising(cls())), cls.__name__) for cls in RAISED),
        (cancels_itself, "CancelledError"),
        (exits_in_a_task, "SystemExit(3)"),
        (in_a_task_group(PermanentError(), OSError("refused")), "OSError: refused"),
        (in_a_task_group(OSError(), RetryAfter(5), RetryAfter(9)), "retry after 9 s"),
        (raising(OSError("at https://ann:pw@h/?token=pw&a=1")), "at https://...@h/?token=...&a=1"),
    ],
)
def test_a_failing_function_costs_one_attempt_and_records_its_error(function, error):
    async def main():
        await until(lambda: rows(worker)[0].phase == "paused", asyncio.create_task(worker.run()))

    worker = worker_with(function, 1)
    asyncio.run(main())

    assert error in rows(worker)[0].last_error and error in worker.cluster.logged[0]


def test_a_function_that_cancels_its_task_afterwards_does_not_stop_the_report():
    async def charge(effect, key):
        asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
        return Charged("paid")

    worker = worker_with(charge, 1)
    run_until(worker, lambda: worker.finished)

    assert worker.cluster.fold.actor(Order, "a").results == ["paid"]


def test_an_attempt_reports_nothing_when_its_event_loop_ends():
    worker = worker_with(hangs, 1)
    run_until(worker, lambda: any(each.awaited for each in worker._attempts.values()))

    assert (rows(worker)[0].phase, rows(worker)[0].last_error) == ("running", "")


def run_until(worker, condition):
    async def main():
        await until(condition, asyncio.create_task(worker.run()))

    asyncio.run(main())


@pytest.mark.parametrize(
    ("function", "error"),
    [
        (lambda *_: None, "Charge does not promise NoneType"),
        (lambda *_: Charged(7), "Expected `str`, got `int`"),
        (lambda *_: Charged("x" * 270_000), "262144 are allowed"),
        (raising(PermanentError("no such card")), "no such card"),
        (in_a_task_group(PermanentError("no such card")), "no such card"),
    ],
)
def test_a_permanent_failure_gives_up_after_one_attempt(function, error):
    worker = worker_with(function, 1)
    run_until(worker, lambda: rows(worker)[0].phase == "paused")
    worker.cluster.fold.advance()

    (result,) = worker.cluster.fold.actor(Order, "a").results
    assert result.startswith("gave up after 1") and error in result
    assert "failed permanently" in worker.cluster.logged[0]


def test_backoff_has_jitter_and_honors_retry_after():
    worker = worker_with(raising(RetryAfter(60)), 20)
    run_until(worker, lambda: {row.phase for row in rows(worker)} == {"paused"})

    fold = worker.cluster.fold
    pauses = {
        timer.deadline_ns - fold.time_ns for timer in fold.machine.state.timers.by_id.values()
    }
    assert len(pauses) > 10 and 60e9 <= min(pauses) and max(pauses) <= 75e9


def test_cluster_version_5_ignores_the_backoff_that_a_worker_requests():
    worker = worker_with(hangs, 1)
    fold, key = worker.cluster.fold, rows(worker)[0].key
    fold.apply(EntryKind.UPGRADE, BuildRecord("", 5).encode())
    fold.ask_system(LeaseEffect(key))
    fold.ask_system(FailEffect(key, 1, "closed", "malformed", True))
    fold.advance(seconds=0.1)

    assert rows(worker)[0].phase == "ready"


def test_a_plain_function_has_the_decimal_context_of_the_app():
    worker = worker_with(lambda *_: Charged(str(decimal.Decimal(1) / 3)), 1)
    with decimal.localcontext(prec=50):
        run_until(worker, lambda: worker.finished)

    assert worker.cluster.fold.actor(Order, "a").results == ["0." + "3" * 50]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_functions_decimal_settings_reach_no_later_effect(is_async):
    def divide(*_):
        quotients.append(str(decimal.Decimal(10000) / 3))
        decimal.getcontext().prec = 2
        return Charged("")

    async def divide_later(*_):
        return divide()

    quotients = []
    worker = worker_with(divide_later if is_async else divide, 3)
    with decimal.localcontext(prec=6):
        run_until(worker, lambda: worker.finished == 3)

    assert quotients == ["3333.33"] * 3


@message(id=1)
class Call(Command[None]):
    url: str


@actor(id=1, key=str)
class Caller:
    @handler
    def call(self, command: Call, context: Context) -> None:
        context.start(Webhook(command.url))

    @on_result
    def called(self, call: Webhook, result: Response | GaveUp, context: Context) -> None: ...


def test_dead_hosts_with_a_long_queue_do_not_delay_another_host():
    cluster, hanging = FoldedCluster(App(actors=[Caller]), strict=False), []

    async def send(effect, key):
        if "dead" in effect.url.lower():
            hanging.append(key)
            await asyncio.Event().wait()
        return Response(200)

    async def main():
        task = asyncio.create_task(worker.run())
        for host, running in (("dead-1", 50), ("ann@DEAD-2:81", 75)):
            for number in range(600):
                cluster.fold.ask("a", Call(f"http://{host}/{number}"))
            await until(lambda running=running: len(hanging) == running, task)
        for _ in range(50):
            cluster.fold.ask("a", Call("http://healthy/"))
        await until(lambda: worker.finished == 50, task)

    worker = Worker(cluster.fold.app, {65_001: send}, cluster, 100)
    asyncio.run(main())

    assert len(hanging) == 75


def test_a_healthy_host_is_found_amid_more_dead_ones_than_a_query_can_name():
    async def send(effect, key):
        if "dead" in effect.url:
            await asyncio.Event().wait()
        return Response(200)

    cluster = FoldedCluster(App(actors=[Caller]), strict=False)
    worker = Worker(cluster.fold.app, {65_001: send}, cluster, 10)
    for number in range(800):
        host = "healthy" if number == 600 else f"dead-{number}"
        cluster.fold.ask("a", Call(f"http://{host}/"))
        if number != 600:
            worker._slots.note_duration(Slot("", 65_001, host), 30, has_failed=True)

    run_until(worker, lambda: worker.finished)
    assert worker.finished == 1


def test_each_class_keeps_a_reserve_and_stays_within_its_limit():
    def take(id, host=""):
        return [*slots.take([ReadyGroup(id, host, [f"{id}{host}{n}" for n in range(99)])])]

    slots = Slots(60, {1: 60, 2: 60, 3: 4}, per_host=3)

    assert len(take(1, "h")) == 3 and slots.full_names() == ["h"]
    assert [len(take(1)), len(take(2)), slots.open_classes()] == [43, 10, [3]]
    for slot in (last := take(3)):
        slots.release(slot)
    assert len(last) == 4 and slots.open_classes() == [3]


def test_older_code_refuses_an_effect_with_an_unknown_field():
    with pytest.raises(UnreadableVersion, match="no field currency"):
        app.decode_whole(3, encode_body({"order": "a", "cents": 1, "currency": "JPY"}), 0)


@pytest.mark.parametrize(
    ("field", "instead", "cause"),
    [
        ("order: str\n    cents: int", "order: str", "no field cents"),
        ("receipt: str", "number: str", "the result cannot be read"),
    ],
    ids=["effect", "result"],
)
def test_a_worker_with_other_code_asks_for_a_restart(field, instead, cause, tmp_path):
    async def main():
        task = asyncio.create_task(worker.run())
        await until(lambda: rows(worker)[0].last_error, task)

    source = tmp_path / "older.py"
    source.write_text((APPS / "charging.py").read_text().replace(field, instead))
    older, cluster = runpy.run_path(str(source)), FoldedCluster(app)
    cluster.fold.ask("a", Buy(1))
    worker = Worker(older["app"], {3: lambda effect, key: older["Charged"](key)}, cluster, 1)
    asyncio.run(main())

    for text in (cluster.logged[0], rows(worker)[0].last_error):
        assert cause in text and "restart the workers with the active code" in text


def test_a_webhook_is_signed_and_retried_only_if_that_may_help():
    secret, seen = "whsec_c2VjcmV0IG9mIGEgdGVzdA==", []

    def receive(request):
        seen.append(standardwebhooks.Webhook(secret).verify(request.content, dict(request.headers)))
        assert request.headers["Idempotency-Key"] == "key" and "cookie" not in request.headers
        body = httpx.ByteStream(bytes(99_999))
        return httpx.Response(int(request.url.path[1:]), headers={"Set-Cookie": "a=b"}, stream=body)

    sender = WebhookSender(
        httpx.AsyncClient(transport=httpx.MockTransport(receive)), Secrets(signing_keys(secret))
    )

    def send(status):
        return asyncio.run(sender.send(Webhook(f"http://127.0.0.1/{status}", '{"ä": 1}'), "key"))

    for status in (200, 302, 404):
        assert send(status) == Response(status, bytes(32 << 10))
    for status, error in (429, RetryAfter), (503, ConnectionError):
        with pytest.raises(error, match=f"answered {status}"):
            send(status)
    assert seen == [{"ä": 1}] * 5


def sent(url="http://127.0.0.1/", secrets=None, headers=None, response=None):
    """The headers of a webhook with the body {}."""
    seen = []

    def receive(request):
        seen.append(dict(request.headers))
        return response or httpx.Response(200, stream=httpx.ByteStream(b""))

    client = httpx.AsyncClient(transport=httpx.MockTransport(receive))
    effect = Webhook(url, "{}", headers=headers or {})
    asyncio.run(WebhookSender(client, secrets or Secrets()).send(effect, "key"))
    return seen[0]


def secret(text):
    return base64.b64encode(text.encode()).decode()


def accepts(key, headers):
    try:
        return standardwebhooks.Webhook(key).verify("{}", headers) == {}
    except standardwebhooks.WebhookVerificationError:
        return False


def test_secrets_work_with_or_without_the_prefix_and_two_at_a_time():
    old, new = secret("the old one"), secret("the new one")
    for text in (f"{old} {new.rstrip('=')}", f"whsec_{old}\n{new}"):
        headers = sent(secrets=Secrets(signing_keys(text)))
        assert accepts(old, headers) and accepts(f"whsec_{new}", headers)
    for text in (old, "any text!"):  # Earlier releases signed with the raw string.
        assert accepts(secret(text), sent(secrets=Secrets(signing_keys(text))))
    with pytest.raises(OperatorError, match="base64"):
        signing_keys("whsec_?")


def test_each_receiver_has_its_own_secret_and_a_new_one_needs_no_restart(tmp_path):
    def signers(url):
        headers = sent(url, secrets)
        return [name for name in "abc" if accepts(secret(name), headers)]

    file, warnings = tmp_path / "secrets", []
    file.write_text(f"# Ours\nhttp://a.test {secret('a')}\nhttp://a.test/b/ {secret('b')} # Bob\n")
    secrets = Secrets((), file, warnings.append)

    assert signers("http://A.test:80/bob") == ["a"] and signers("http://a.test/b/1?x=1") == ["b"]
    for url in ("http://a.test.example/", "https://a.test/", "http://a.test@c.test/"):
        with pytest.raises(LookupError, match="no secret"):
            signers(url)
    file.write_text(f"http://c.test {secret('c')}\n")
    assert signers("http://c.test/") == ["c"]
    file.write_text(f"{secret('c')}\n")
    assert signers("http://c.test/") == ["c"] and "line 1" in warnings[0]


def test_a_webhook_has_a_user_agent_and_obeys_retry_after():
    assert sent()["user-agent"].startswith("leftfold/")
    assert sent(headers={"user-agent": "shop"})["user-agent"] == "shop"
    for header in ("600", email.utils.formatdate(time.time() + 600, usegmt=True)):
        with pytest.raises(RetryAfter, match="answered 429") as raised:
            sent(response=httpx.Response(429, headers={"Retry-After": header}))
        assert 500 < raised.value.seconds <= 600 and raised.value.pause == "url"
    with pytest.raises(RetryAfter) as raised:
        sent(response=httpx.Response(503, headers={"Retry-After": "5"}))
    assert raised.value.pause is None
    with pytest.raises(ConnectionError):
        sent(response=httpx.Response(503, headers={"Retry-After": "soon"}))


@pytest.mark.parametrize(
    "url", ["", "a.test/hook", "ftp://a.test", "http://a.test:x", "http://a:99999"]
)
def test_an_invalid_url_is_a_permanent_error(url):
    with pytest.raises(PermanentError):
        sent(url)
