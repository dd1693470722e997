"""One caller floods a real web server with idempotency keys, and another is still served."""

import asyncio
from collections import Counter
from pathlib import Path

import pytest
from replica import replica
from web_server import web_server

from leftfold.runtime.web.config import WebLimits
from leftfold.tools.benchmarks.measure.memory_use import pss_bytes

APP, CONNECTIONS, PIPELINED = "whispers:app", 50, 20
GROWTH_BYTES_MAX = 64 << 20
REQUEST = (
    b"POST /ask/Room/%b/Say HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Bearer %b\r\n"
    b'Idempotency-Key: %d\r\nContent-Length: 12\r\n\r\n{"text":"."}'
)


async def ask(port: int, caller: bytes, keys: range) -> Counter[int]:
    """Send one command per key on one connection, and count the statuses."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    statuses = Counter[int]()
    for first in range(0, len(keys), PIPELINED):
        batch = keys[first : first + PIPELINED]
        writer.write(b"".join(REQUEST % (caller, caller, key) for key in batch))
        for _ in batch:
            head = await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(int(head.partition(b"Content-Length: ")[2].split()[0]))
            statuses[int(head[9:12])] += 1
    writer.close()
    await writer.wait_closed()
    return statuses


async def flood(port: int, keys: int) -> tuple[Counter[int], Counter[int]]:
    """The statuses of the flooder, and of a caller who uses new keys during and after the flood."""
    shares = (range(first, keys, CONNECTIONS) for first in range(CONNECTIONS))
    flooding = asyncio.gather(*(ask(port, b"eve", share) for share in shares))
    other = Counter[int]()
    while not flooding.done():
        await asyncio.wait([flooding], timeout=0.5)
        other += await ask(port, b"ann", range(other.total(), other.total() + 1))
    return sum(flooding.result(), Counter[int]()), other


@pytest.mark.long
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("keys", [20_000, 1_000_000])
def test_a_flood_of_keys_leaves_others_served_and_memory_bounded(keys: int, tmp_path: Path) -> None:
    # Without the rate limit, every key reaches the limit on keys.
    options = ("--caller", "whispers:who", "--rate", "1000000")
    with (
        replica(tmp_path / "data", APP) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", *options, app=APP) as server,
    ):
        pids = (server.process.pid, running.pid("logic"))
        before = [pss_bytes(pid) for pid in pids]
        flooder, other = asyncio.run(flood(server.port, keys))
        growth = [pss_bytes(pid) - size for pid, size in zip(pids, before, strict=True)]
    print(f"flooder {flooder}, other caller {other}, growth in bytes {growth}")

    allowed = WebLimits().caller_keys_max
    assert flooder == {200: allowed, 429: keys - allowed}
    assert other.keys() == {200}
    assert max(growth) < GROWTH_BYTES_MAX
