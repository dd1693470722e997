"""One caller floods a real web server with idempotency keys, and another is still served."""

import asyncio
import multiprocessing
import os
import re
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest
from campaign_length import in_full
from processes.replica import replica
from processes.web_server import web_server
from whispers import CountOf

from leftfold import BlockingClient
from leftfold.actors.machine_state import receipts
from leftfold.runtime.web.config import WebLimits
from leftfold.tools.benchmarks.measure.memory_use import pss_bytes

APP, CONNECTIONS, PIPELINED = "whispers:app", 100, 20
GROWTH_BYTES_MAX = 64 << 20
ALL_KEYS_BYTES_MAX = 400 << 20
"""The limit that docs/reference/web.md states."""
REQUEST = (
    b"POST /ask/Room/%b/Say HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Bearer %b\r\n"
    b'Idempotency-Key: %d\r\nContent-Length: 12\r\n\r\n{"text":"."}'
)
STATUS = re.compile(rb"HTTP/1\.1 (\d{3}) ")


async def ask(port: int, caller: bytes, keys: range) -> Counter[int]:
    """Send one command per key on one connection, and count the statuses."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    statuses, unread = Counter[int](), b""
    for first in range(0, len(keys), PIPELINED):
        batch = keys[first : first + PIPELINED]
        writer.write(b"".join(REQUEST % (caller, caller, key) for key in batch))
        while statuses.total() < first + len(batch):
            data = await reader.read(1 << 16)
            assert data, "the web server closed the connection"
            *parts, unread = STATUS.split(unread + data)
            statuses.update(map(int, parts[1::2]))
    writer.close()
    await writer.wait_closed()
    return statuses


async def flood(port: int, keys: int) -> tuple[Counter[int], Counter[int], float]:
    """Return the statuses of the flooder, those of a caller that uses new keys during and after the
    flood, and that caller's longest wait in seconds."""
    shares = (range(first, keys, CONNECTIONS) for first in range(CONNECTIONS))
    flooding = asyncio.gather(*(ask(port, b"eve", share) for share in shares))
    other, longest_s = Counter[int](), 0.0
    while not flooding.done():
        await asyncio.wait([flooding], timeout=0.5)
        began_s = time.monotonic()
        other += await ask(port, b"ann", range(other.total(), other.total() + 1))
        longest_s = max(longest_s, time.monotonic() - began_s)
    return sum(flooding.result(), Counter[int]()), other, longest_s


@pytest.mark.long
@pytest.mark.timeout(3_000)  # Keys expire after an hour.
@pytest.mark.parametrize("keys", [50_000, *in_full(1_000_000)])
def test_a_flood_of_keys_leaves_others_served_and_memory_bounded(keys: int, tmp_path: Path) -> None:
    # Lift the rate limit, so that every request reaches the limit on keys.
    options = ("--caller", "whispers:named", "--rate", "1000000")
    with (
        replica(tmp_path / "data", APP) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", *options, app=APP) as server,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        pids = (server.process.pid, running.pid("logic"))
        before, began_s = [pss_bytes(pid) for pid in pids], time.monotonic()
        flooder, other, longest_s = asyncio.run(flood(server.port, keys))
        elapsed_s = time.monotonic() - began_s
        growth = [pss_bytes(pid) - size for pid, size in zip(pids, before, strict=True)]
        retries = asyncio.run(ask(server.port, b"eve", range(CONNECTIONS)))
        count, (entries, _, _) = client.query_with_position("eve", CountOf())
    print(
        f"{elapsed_s:.0f} s: flooder {flooder}, other caller {other} within {longest_s:.2f} s, "
        f"{entries} log entries, growth of web server and logic in MiB {[g >> 20 for g in growth]}"
    )

    allowed = WebLimits().caller_keys_max
    assert flooder == {200: allowed, 429: keys - allowed}
    assert (retries, count.said) == ({200: CONNECTIONS}, allowed)
    assert other.keys() == {200}
    assert entries < 2 * allowed + 20 * elapsed_s
    assert max(growth) < GROWTH_BYTES_MAX


def bytes_of_all_keys() -> int:
    """The worst case: each key has its own caller, and the largest reply that counts as one
    unit."""
    before, kept = pss_bytes(os.getpid()), receipts.Receipts()
    for number in range(receipts.UNITS_MAX):
        key, fingerprint, body = number.to_bytes(16), os.urandom(16), bytes(receipts.UNIT_BYTES - 1)
        kept.add(receipts.Receipt(key, fingerprint, f"{number:64}", time.time_ns(), 0, 1, 0, body))
    assert not kept.has_room("another", 1)
    return pss_bytes(os.getpid()) - before


@pytest.mark.long
def test_all_keys_of_a_cluster_fit_into_the_stated_memory() -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        size = pool.submit(bytes_of_all_keys).result()
    print(f"{receipts.UNITS_MAX} keys take {size >> 20} MiB")

    assert size < ALL_KEYS_BYTES_MAX
