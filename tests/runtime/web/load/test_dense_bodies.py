"""A request with very many values is refused unread, or is read while other clients are served."""

import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import msgspec
import pytest
from generated_apps.web_clients import Page, fetch
from processes.replica import replica, wait_until
from processes.web_server import web_server

from leftfold.runtime.web.load.dense_bodies import (
    DENSE_VALUES,
    VALUES_MAX,
    DenseBodies,
    are_dense,
    is_dense,
    is_dense_query,
)

APP = """
import time
from dataclasses import dataclass
from pathlib import Path
from leftfold import Actor, App, command

@dataclass
class Batch:
    items: list[int]

    def __post_init__(self):
        while self.items and Path(__file__).with_name("hold").exists():
            Path(__file__).with_name("held").touch()
            time.sleep(0.01)

class Store(Actor[str], allow="anyone"):
    count: int = 0

    @command(web=True)
    def put(self, batch: Batch) -> int:
        self.count += len(batch.items)
        return self.count

app = App(actors=[Store])
"""


@pytest.mark.parametrize(
    ("item", "values"), [(0, 1), ([], 1), ({}, 1), ('",[{\\', 1), ([""], 2), ({",": [[0]]}, 4)]
)
def test_values_are_counted_at_any_depth_but_not_in_strings(item, values):
    items = [item] * (DENSE_VALUES // values)

    assert not is_dense(json.dumps(items).encode())
    assert is_dense(json.dumps([*items, 0]).encode())
    assert not are_dense([msgspec.msgpack.encode(items)])
    assert are_dense(map(msgspec.msgpack.encode, (items, [0])))


@pytest.mark.parametrize("value", ["&a=0", ",0", "%2c0", "%5B"])
def test_the_values_of_a_query_string_are_counted_even_after_a_quote(value):
    assert not is_dense_query('a="' + value * DENSE_VALUES)
    assert is_dense_query('a="' + value * (DENSE_VALUES + 1))


def test_a_client_that_hangs_up_keeps_its_turn_until_the_thread_is_free():
    async def main():
        bodies, go_on = DenseBodies(), threading.Event()
        *gone, last = (asyncio.create_task(bodies.read(go_on.wait, "")) for _ in range(3))
        await asyncio.sleep(0)
        for task in gone:
            task.cancel()
        await asyncio.wait(gone)
        waiting = bodies._room.waiting
        go_on.set()
        assert (waiting, await last, bodies._room.in_flight) == (1, True, 0)

    asyncio.run(main())


def test_callers_take_turns():
    async def main():
        bodies, order = DenseBodies(), []
        callers = ["", "", "", "", "ann", "ann", "bob"]
        await asyncio.gather(*(bodies.read(partial(order.append, each), each) for each in callers))
        assert order == ["", "", "ann", "bob", "", "ann", ""]

    asyncio.run(main())


@pytest.mark.long
def test_other_clients_are_served_while_a_dense_body_is_read(tmp_path, monkeypatch):
    (tmp_path / "store.py").write_text(APP)
    (tmp_path / "hold").touch()
    items = [0] * DENSE_VALUES
    with (
        replica(tmp_path / "data", "store:app", app_directory=tmp_path) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", app="store:app", cwd=tmp_path) as web,
        ThreadPoolExecutor() as pool,
    ):

        def put(items, key=""):
            fields = {"batch": {"items": items}}
            return fetch(web.port, "/ask/Store/s/put", fields, {"Idempotency-Key": key})

        dense = pool.submit(put, items, "once")
        wait_until((tmp_path / "held").exists, "the constructor runs")
        assert put([]) == (200, "0")
        assert put([0] * VALUES_MAX)[0] == 413
        (tmp_path / "hold").unlink()
        assert dense.result() == put(items, "once") == (200, str(len(items)))
        assert put([*items, "text"])[0] == 400

        (tmp_path / "held").rename(tmp_path / "hold")
        monkeypatch.chdir(tmp_path)
        with closing(Page(web)) as page:
            script = f'return app.actor("Store")("s").ask("put", {{ batch: {{ items: {items} }} }})'
            dense = pool.submit(page.run, script)
            wait_until((tmp_path / "held").exists, "the constructor runs for the page")
            assert put([]) == (200, str(len(items)))
            (tmp_path / "hold").unlink()
            dense.result()
        assert put([]) == (200, str(2 * len(items)))
