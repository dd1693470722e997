"""A proxy that forgets its connections as a NAT does, without telling either end."""

import asyncio
import threading
from contextlib import suppress


class Nat:
    """Forwards connections to ports of this machine, in a thread of its own."""

    def __init__(self):
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self._servers, self._writers = [], []
        self._generation = 0

    def forward(self, port):
        """Returns the port to connect to instead."""
        starting = asyncio.start_server(lambda *ends: self._serve(port, *ends), "127.0.0.1", 0)
        self._servers.append(self._call(starting))
        return self._servers[-1].sockets[0].getsockname()[1]

    def forget(self):
        """From now on, drop whatever is sent on the present connections, even their end."""
        self._generation += 1

    def close(self):
        async def close_all():
            for server in self._servers:
                server.close()
            while others := asyncio.all_tasks() - {asyncio.current_task()}:
                for writer in self._writers:
                    writer.transport.abort()
                await asyncio.wait(others, timeout=0.1)
            for writer in self._writers:
                writer.transport.abort()

        self._call(close_all())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _call(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    async def _serve(self, port, reader, writer):
        async def copy(source, target):
            with suppress(OSError):
                while data := await source.read(1 << 16):
                    if generation == self._generation:
                        target.write(data)
                        await target.drain()
            if generation == self._generation:
                target.close()

        generation = self._generation
        try:
            inner_reader, inner_writer = await asyncio.open_connection("127.0.0.1", port)
        except OSError:
            writer.transport.abort()
            return
        self._writers += writer, inner_writer
        await asyncio.gather(copy(reader, inner_writer), copy(inner_reader, writer))
