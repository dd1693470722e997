"""The web server's link follows the same failover rule as the clients."""

import asyncio
import socket

import pytest
import uvloop
from aiohttp import ClientSession
from harnesses.scripted_replicas import ScriptedCluster
from processes.replica import wait_until

from leftfold.actors import exchange
from leftfold.actors.ledger import app
from leftfold.actors.protocol.guest_sessions import PAGE_MARK
from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.runtime.client.reconnecting.reconnect import Addresses
from leftfold.runtime.client.refusals import DISK_FULL, NOT_READY
from leftfold.runtime.client.transport.credentials import Credentials
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.cluster.cluster_link import ClusterLink
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.pages.browser_connection import SESSION_CHANGES_PER_HOUR_MAX
from leftfold.runtime.web.process import WebServer


class Browser:
    """Opens a session, and retries when that is rejected."""

    def __init__(self, cluster: ScriptedCluster) -> None:
        addresses = Addresses([replica.address for replica in cluster.replicas])
        self.link = ClusterLink(addresses, Credentials(), self)
        self.lost: list[str] = []
        self.opened = asyncio.Event()

    def open(self) -> None:
        self.link.send(frames.open_session(b"s" * 16))

    def cluster_connected(self, welcome: frames.Welcome) -> None:
        self.open()

    def cluster_lost(self, reason: str) -> None:
        self.lost.append(reason)

    def cluster_sent(self, received: list[tuple[int, bytes]]) -> None:
        for kind, _ in received:
            if kind == SlotType.REFUSED:
                asyncio.get_running_loop().call_later(0.005, self.open)
            else:
                self.opened.set()

    def cluster_writable(self, writable: bool) -> None:
        pass


def test_the_link_leaves_a_replica_that_stays_not_ready() -> None:
    async def run() -> None:
        browser = Browser(cluster)
        running = asyncio.create_task(browser.link.run())
        await asyncio.wait_for(browser.opened.wait(), 30)
        assert "the replica is not ready" in browser.lost
        running.cancel()

    with ScriptedCluster(app, 2) as cluster:
        starting, cluster.leader = cluster.replicas
        starting.refuses = (NOT_READY, "")
        asyncio.run(run())
        assert len(starting.asked) > 3, "it is retried first"


@pytest.mark.parametrize("proxies", [(), ("127.0.0.1",)])
def test_visitors_behind_a_proxy_learn_no_address_of_a_replica(proxies) -> None:
    async def reason_for(host, port) -> str:
        config = WebConfig(app="", connect=f"{host}:{port}", trusted_proxies=proxies)
        link = WebServer(config, exchange.app).link
        initial = link.disconnect_reason
        running = asyncio.create_task(link.run())
        await asyncio.to_thread(wait_until, lambda: link.disconnect_reason != initial, "a failure")
        running.cancel()
        return link.disconnect_reason

    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        reason = asyncio.run(reason_for(*refusing.getsockname()))

    assert ("127.0.0.1" in reason) == (not proxies)


def test_a_page_gets_a_refusal_without_the_text_for_operators() -> None:
    async def run() -> frames.Frame:
        server = WebServer(WebConfig(app="", connect=cluster.text, port=0), exchange.app)
        port = asyncio.get_running_loop().create_future()
        running = asyncio.create_task(server.run(lambda _, at, __: port.set_result(at)))
        async with asyncio.timeout(30), ClientSession() as http:
            await asyncio.to_thread(wait_until, lambda: server.gate.is_open, "the gate is open")
            page = await http.ws_connect(f"http://127.0.0.1:{await port}/leftfold")
            await page.send_json({"type": "hello", "version": 1, "session": session.hex()})
            assert (await page.receive_json())["type"] == "welcome"
            cluster.replicas[0].refuses = (DISK_FULL, "/srv/bank has 3 MiB left")
            await page.send_bytes(frames.open_session(session))
            (refusal,) = frames.Decoder().receive(await page.receive_bytes())
        running.cancel()
        return refusal

    session = PAGE_MARK.ljust(16)
    with ScriptedCluster(exchange.app, 1) as cluster:
        assert asyncio.run(run()) == frames.Refused(DISK_FULL, SlotType.OPEN, session, 0, "")


def test_under_uvloop_a_request_on_a_just_closed_connection_is_dropped() -> None:
    async def run() -> None:
        browser = Browser(cluster)
        running = asyncio.create_task(browser.link.run())
        await asyncio.wait_for(browser.opened.wait(), 30)
        browser.opened.clear()
        browser.link._connection.transport.abort()
        browser.open()
        await asyncio.wait_for(browser.opened.wait(), 30)
        running.cancel()

    with ScriptedCluster(app, 1) as cluster:
        uvloop.run(run())


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("count", [1, 3])
def test_pages_hear_of_a_failover_once_and_wait_for_the_new_leader(count: int) -> None:
    async def refusals(more: int) -> None:
        def total() -> int:
            return sum(len(replica.asked) for replica in cluster.replicas)

        wanted = total() + more
        while total() < wanted:
            await asyncio.sleep(0.005)

    async def open_page(http: ClientSession, port: int, session: str):
        page = await http.ws_connect(f"http://127.0.0.1:{port}/leftfold")
        await page.send_json({"type": "hello", "version": 1, "session": session * 32, "token": ""})
        return page

    async def heard(page) -> str:
        return (await page.receive_json())["type"]

    async def run() -> None:
        server = WebServer(WebConfig(app="", connect=cluster.text, port=0), exchange.app)
        port = asyncio.get_running_loop().create_future()
        running = asyncio.create_task(server.run(lambda _, at, __: port.set_result(at)))
        async with asyncio.timeout(30), ClientSession() as http:
            await asyncio.to_thread(wait_until, lambda: server.gate.is_open, "the gate is open")
            early = await open_page(http, await port, "1")
            assert await heard(early) == "welcome"

            cluster.leader = None
            cluster.replicas[0].hang_up()
            assert await heard(early) == "lost"
            await refusals(2)
            late = await open_page(http, await port, "2")
            assert await heard(late) == "lost"
            await refusals(2)
            cluster.leader = cluster.replicas[-1]

            for page in (early, late):
                assert await heard(page) == "welcome"
                await page.send_json({"type": "sync", "index": 0})
                assert await heard(page) == "synced"
        running.cancel()

    with ScriptedCluster(exchange.app, count) as cluster:
        asyncio.run(run())


@pytest.mark.long
def test_one_connection_cannot_fill_the_cluster_with_sessions() -> None:
    async def run() -> list[dict]:
        server = WebServer(WebConfig(app="", connect=cluster.text, port=0), exchange.app)
        port = asyncio.get_running_loop().create_future()
        running = asyncio.create_task(server.run(lambda _, at, __: port.set_result(at)))
        async with asyncio.timeout(30), ClientSession() as http:
            await asyncio.to_thread(wait_until, lambda: server.gate.is_open, "the gate is open")
            page = await http.ws_connect(f"http://127.0.0.1:{await port}/leftfold")
            await page.send_json({"type": "hello", "version": 1, "session": "f" * 32})
            assert (await page.receive_json())["type"] == "welcome"
            heard = []
            for count in range(SESSION_CHANGES_PER_HOUR_MAX + 1):
                await page.send_json({"type": "session", "id": f"{count + 1:032x}"})
                heard.append(await page.receive_json())
        running.cancel()
        return heard

    with ScriptedCluster(exchange.app, 1) as cluster:
        *changes, last = asyncio.run(run())

    assert {change["type"] for change in changes} == {"session"}
    assert (last["type"], last["again"]) == ("refused", "later")
