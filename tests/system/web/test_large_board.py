"""A board of 10,000 cards in a real browser: patches, optimistic updates and pagination."""

import asyncio
import contextlib
import random
import threading

import pytest
from browsers.chromium import browser
from kanban import Board
from processes.cluster import cluster
from processes.replica import DEADLINE_S, replica
from processes.web_server import web_server

from leftfold import BlockingClient

pytestmark = pytest.mark.campaign

APP = "kanban:app"
DELAY_S = 0.15
"""In each direction."""
PAGE = """<!doctype html><title>board</title><ol id="list"></ol><script type="module">
import { connect } from "/leftfold.js";
window.app = connect({ token: new URLSearchParams(location.search).get("user") });
window.board = app.Board("large");
window.tops = [];
window.show = () => board.live("first", {}, cards => {
  window.count = cards.length;
  list.replaceChildren(...cards.slice(0, 30).map(({ title, column }) =>
    Object.assign(document.createElement("li"), { textContent: `${title}: ${column}` })));
  if (tops.at(-1) !== cards[0].id) tops.push(cards[0].id);
});
window.move = (id, column) => board.ask("move", { id, column }, {
  optimistic: update => update(board, "first", cards =>
    [{ ...cards.find(card => card.id === id), column }, ...cards.filter(card => card.id !== id)]),
});
</script>"""


@pytest.fixture(scope="module")
def chromium():
    with browser() as started:
        yield started


def serving(directory, addresses):
    (directory / "index.html").write_text(PAGE)
    options = "--caller", "kanban:who", "--static", str(directory)
    return web_server(directory, addresses, *options, app=APP)


@contextlib.contextmanager
def delaying(port):
    """A proxy for a distant network. Yields its port."""

    async def relay(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 20):
                await asyncio.sleep(DELAY_S)
                writer.write(data)

    async def serve(page_reader, page_writer):
        reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=1 << 20)
        await asyncio.gather(relay(page_reader, writer), relay(reader, page_writer))

    with asyncio.Runner() as runner:
        server, done = runner.run(asyncio.start_server(serve, "127.0.0.1", 0)), asyncio.Event()
        thread = threading.Thread(target=runner.run, args=(done.wait(),))
        thread.start()
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            runner.get_loop().call_soon_threadsafe(done.set)
            thread.join(DEADLINE_S)
            server.close()


@pytest.mark.long
def test_a_move_is_drawn_in_the_next_frame_and_costs_other_pages_little(chromium, tmp_path):
    with (
        replica(tmp_path / "data", APP) as running,
        serving(tmp_path, f"127.0.0.1:{running.port}") as web,
        delaying(web.port) as distant,
    ):
        other = chromium.open()
        other.record_frames()
        other.go(f"{web.url}/?user=bob")
        other.run("board.ask('fill', { count: 10_000 }).then(show).then(() => null)")
        page = chromium.open(f"http://127.0.0.1:{distant}/?user=ann")
        page.run("show(); null")
        for tab in (page, other):
            tab.wait("window.count === 10_000")
        other.frames.clear()

        def in_next_frame(id, column):
            return page.run(
                f"""new Promise(done => {{
                  let isSettled = false;
                  window.outcome = move({id}, {column!r}).catch(error => error.name).finally(() => {{ isSettled = true; }});
                  requestAnimationFrame(() => done([list.firstChild.textContent, isSettled]));
                }})"""
            )

        assert in_next_frame(7_000, "done") == ["Card number 7000: done", False]
        other.wait("list.firstChild.textContent === 'Card number 7000: done'")
        received = sum(map(len, other.frames))
        page.run("outcome.then(() => app.synced())")
        assert in_next_frame(42, "archive") == ["Card number 42: archive", False]
        assert page.run("outcome") == "Rejected"

        print(f"the other page received {received} bytes")
        assert 0 < received < 2_000
        assert page.run("[tops, count]") == [[0, 7_000, 42, 7_000], 10_000]
        assert page.errors == other.errors == []
        chromium.close(page)
        chromium.close(other)


@pytest.mark.long
def test_a_paginated_list_follows_random_changes_and_a_leader_kill(chromium, tmp_path):
    rng, ids = random.Random(1), [*range(500)]
    with (
        cluster(tmp_path / "cluster", APP) as replicas,
        serving(tmp_path, ",".join(f"{host}:{port}" for host, port in replicas.addresses)) as web,
        BlockingClient.connect(replicas.addresses, caller="ann") as client,
    ):
        board = client.at(Board, "large")
        board.fill(len(ids))
        page = chromium.open(f"{web.url}/?user=bob")
        page.run(
            """window.drawn = [];
            board.paginate("first", {}, (cards, page) => {
              Object.assign(window, page, { ids: cards.map(({ id }) => id) });
              drawn.push(ids.join());
            }, { pageSize: 20 }); null"""
        )
        states = {tuple(ids)}
        for step in range(1_000):
            at, choice = rng.randrange(min(len(ids), 300)), rng.random()
            if choice < 0.35:
                board.add(500 + step, at)
                ids.insert(at, 500 + step)
            elif choice < 0.7:
                board.remove(at)
                del ids[at]
            else:
                board.move(ids[at], "done")
                ids.insert(0, ids.pop(at))
            states.add(tuple(ids))
            if step == 530:
                replicas.kill(replicas.leader())
            if step % 100 == 20:
                page.wait("window.isLoading === false")
                page.run("loadMore()")
        page.wait(f"ids.slice(0, 220).join() === {','.join(map(str, ids[:220]))!r}")

        assert [card.id for card in board.first(220)] == ids[:220]
        # Whatever was drawn on the way was the start of a list that the server once had.
        for text in {*page.run("drawn")}:
            drawn = (*map(int, text.split(",")),)
            assert any(state[: len(drawn)] == drawn for state in states)
        assert page.errors == []
        chromium.close(page)
