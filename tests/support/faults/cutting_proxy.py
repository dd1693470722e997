"""A proxy that closes connections after a random number of bytes, in either direction."""

import asyncio
import contextlib
import random
import threading
from collections.abc import AsyncIterator, Iterator

from harnesses.asyncio_servers import close_server


class CuttingProxy:
    """Forwards each connection to `port`, until it cuts the connection."""

    def __init__(self, port: int, rng: random.Random, bytes_max: int) -> None:
        self.port, self.rng, self.bytes_max = port, rng, bytes_max
        self.cuts = 0

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        remaining = self.rng.randrange(1, self.bytes_max)
        with contextlib.suppress(OSError):
            while data := await reader.read(1500):
                writer.write(data[:remaining])
                await writer.drain()
                remaining -= len(data)
                if remaining <= 0:
                    self.cuts += 1
                    return

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            upstream = await asyncio.open_connection("127.0.0.1", self.port)
        except OSError:
            writer.transport.abort()
            return
        with contextlib.suppress(OSError):
            tasks = [
                asyncio.create_task(self._forward(reader, upstream[1])),
                asyncio.create_task(self._forward(upstream[0], writer)),
            ]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            for stream in (upstream[1], writer):
                stream.transport.abort()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[int]:
        """Run the proxy; yields the port to connect to."""
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0, backlog=1000)
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            await close_server(server)
            # Let the connections finish, so that no transport leaks: an aborted one is closed in a
            # later loop iteration.
            for _ in range(10):
                await asyncio.sleep(0)
                while others := asyncio.all_tasks() - {asyncio.current_task()}:
                    await asyncio.wait(others)

    @contextlib.contextmanager
    def in_thread(self) -> Iterator[int]:
        """Run the proxy in a thread; yields the port to connect to."""
        ports: list[int] = []
        listening, stop = threading.Event(), threading.Event()

        async def run() -> None:
            async with self.running() as port:
                ports.append(port)
                listening.set()
                await asyncio.to_thread(stop.wait)

        thread = threading.Thread(target=lambda: asyncio.run(run()))
        thread.start()
        try:
            assert listening.wait(30), "the proxy is not listening"
            yield ports[0]
        finally:
            stop.set()
            thread.join()
