"""An HTTP client that sends exactly the bytes that a test gives it."""

import asyncio


def request(line, *headers, body="", version="1.1"):
    length = [f"Content-Length: {len(body)}"] if body else []
    lines = [f"{line} HTTP/{version}", "Host: localhost", *headers, *length, "", body]
    return "\r\n".join(lines).encode()


class Connection:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    async def send(self, *parts):
        for part in parts:
            self.writer.write(part)
            for _ in range(5):  # A server on this loop reads it in one of these iterations.
                await asyncio.sleep(0)

    async def head(self, *parts):
        await self.send(*parts)
        first, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().strip().splitlines()
        return int(first.split()[1]), dict(line.split(": ", 1) for line in lines)

    async def response(self, *parts):
        status, headers = await self.head(*parts)
        return status, headers, await self.reader.readexactly(int(headers.get("Content-Length", 0)))

    async def status(self, *parts):
        return (await self.response(*parts))[0]

    async def body(self, *parts):
        return (await self.response(*parts))[2]
