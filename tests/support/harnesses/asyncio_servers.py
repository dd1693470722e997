"""Closes an asyncio server without leaking a connection that arrives at that moment."""

import asyncio


async def close_server(server: asyncio.Server) -> None:
    """asyncio sets up an accepted connection over several iterations of its loop, and drops it
    unclosed if the server closes meanwhile. The warning about that would fail some later test."""
    for listener in server.sockets:
        asyncio.get_running_loop().remove_reader(listener.fileno())
    for _ in range(10):
        await asyncio.sleep(0)
    server.close()
