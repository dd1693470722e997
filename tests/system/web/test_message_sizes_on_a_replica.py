"""Python, HTTP, a page and a worker meet the same limit as `Folded` (tests/actors/test_message_sizes.py)."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from articles import LIMIT, SIZES, VALUE_BYTES, Article, Fetch, Send, app, checksum, text_for
from browsers.chromium import browser
from processes.replica import replica
from processes.web_server import request, web_server
from services.external_services import until

from leftfold import BadRequest, BlockingClient, ReplyTooLarge
from leftfold.runtime.client.service_client import ServiceClient
from leftfold.runtime.worker.process import Worker

pytestmark = pytest.mark.campaign

PAGE = """<!doctype html><title>articles</title><script type="module">
import { connect } from "./leftfold.js";
window.app = connect();
</script>"""
each_size = pytest.mark.parametrize("size", SIZES)


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with replica(tmp_path_factory.mktemp("sizes") / "data", "articles:app") as running:
        yield f"127.0.0.1:{running.port}"


@pytest.fixture(scope="module")
def client(address):
    with BlockingClient.connect(address) as connected:
        connected.at(Article, "a").take("")
        yield connected


@pytest.fixture(scope="module")
def server(tmp_path_factory, address, client):
    pages = tmp_path_factory.mktemp("pages")
    (pages / "index.html").write_text(PAGE)
    with web_server(pages, address, "--static", str(pages), app="articles:app") as started:
        started.http_port = started.port
        yield started


@pytest.fixture(scope="module")
def page(server):
    with browser() as chromium:
        yield chromium.open(server.url)


@each_size
def test_python(client, size):
    key = str(size).ljust(1024, "k")
    article, text = client.at(Article, key), text_for(size, size)
    if size <= LIMIT:
        assert article.take(text) == article.measure(text) == checksum(text)
        assert article.reply(size, size) == text_for(size, size, VALUE_BYTES)
        article.produce("event", size, size)
        assert next(client.events(actor=Article, key=key)).message.text == text
        return
    with pytest.raises(ReplyTooLarge):
        article.reply(size, size)
    for call in article.take, article.measure:
        with pytest.raises(BadRequest, match=f"have {size} bytes, and {LIMIT} are allowed"):
            call(text)


def test_a_blocking_client_sends_more_than_may_be_in_flight(client):
    text = text_for(LIMIT, 0)
    replies = client.ask_many([("a", Article.take(text)), ("a", Article.reply(LIMIT, 0))] * 30)
    assert replies == [checksum(text), text_for(LIMIT, 0, VALUE_BYTES)] * 30


@each_size
@pytest.mark.parametrize("has_key", [False, True])
def test_http(server, size, has_key):
    def ask(name, **fields):
        headers = {"Idempotency-Key": f"{name}-{size:032}"} if has_key else {}
        body = json.dumps(fields).encode()
        return request(server, "POST", f"/ask/Article/a/{name}", body, **headers)

    text = text_for(size, size)
    taken, replied = ask("take", text=text), ask("reply", size=size, seed=size)
    if size <= LIMIT:
        assert taken == (200, checksum(text))
        assert replied == (200, text_for(size, size, VALUE_BYTES))
    else:
        assert taken[0] == 413 and f"{size} bytes, and {LIMIT} are allowed" in taken[1]["detail"]
        assert "ReplyTooLarge" in str(replied[1])


def test_many_large_replies_over_http_at_once(server):
    def ask(seed):
        body = json.dumps({"size": LIMIT, "seed": seed}).encode()
        return request(server, "POST", "/ask/Article/a/reply", body)

    with ThreadPoolExecutor(30) as pool:
        replies = list(pool.map(ask, range(30)))
    assert replies == [(200, text_for(LIMIT, seed, VALUE_BYTES)) for seed in range(30)]


@pytest.mark.long
@each_size
def test_a_page(page, size):
    text = text_for(size, size)
    outcomes = page.run(f"""(async () => {{
      const article = app.Article("a"), text = {json.dumps(text)}, fields = {{ size: {size}, seed: {size} }};
      const published = new Promise(done => article.on("Published", event => done(event.text === text)));
      await app.synced();
      return Promise.all([
        article.ask("take", {{ text }}),
        article.query("measure", {{ text }}),
        article.ask("reply", fields).then(reply => new Blob([reply]).size),
        article.ask("produce", {{ way: "event", ...fields }}).then(() => published),
      ].map(call => call.catch(error => error.name)));
    }})()""")
    if size <= LIMIT:
        assert outcomes == [checksum(text), checksum(text), size - VALUE_BYTES, True]
    else:
        assert outcomes == ["RangeError", "RangeError", "ReplyTooLarge", "ActorFailed"]


def test_a_page_sends_no_more_commands_than_the_cluster_keeps_replies_for(page):
    sent = page.run(f"""(async () => {{
      const ask = () => app.Article("a").ask("reply", {{ size: {LIMIT}, seed: 0 }}), {{ send }} = WebSocket.prototype;
      let bytes = 0;
      WebSocket.prototype.send = function (data) {{ bytes += data.byteLength ?? 0; send.call(this, data); }};
      await ask();
      const each = bytes;
      await Promise.all(Array.from({{ length: 19 }}, ask));
      return bytes / each;
    }})()""")
    assert sent <= 20


@pytest.mark.long
def test_a_worker(address, client):
    article, warnings = client.at(Article, "worked"), []
    article.produce("effect", LIMIT)
    for size in SIZES:
        article.produce("result", size, size)
    functions = {
        app.id_of(Send): lambda effect, key: checksum(effect.text),
        app.id_of(Fetch): lambda effect, key: text_for(effect.size, effect.seed, VALUE_BYTES),
    }

    async def work():
        async with ServiceClient(address, lambda _, text: warnings.append(text)) as cluster:
            task = asyncio.create_task(Worker(app, functions, cluster, 2).run())
            await until(lambda: len(article.checksums()) == 1 + len(SIZES), task)
            task.cancel()
            await asyncio.wait([task])

    asyncio.run(work())
    results = [checksum(text_for(s, s, VALUE_BYTES)) if s <= LIMIT else 0 for s in SIZES]
    assert sorted(article.checksums()) == sorted([checksum(text_for(LIMIT, 0)), *results])
    assert sum(f"{LIMIT} are allowed" in text for text in warnings) == 2
