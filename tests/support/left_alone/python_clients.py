"""Holds both Python clients, and a subscription of each, until it is killed.

It reads lines with the name of a function and a number, and prints each result as JSON.
"""

import asyncio
import json
import logging
import queue
import sys
import threading

from all_parties import Bell, Tally

from leftfold import BlockingClient, Client

ADDRESS = sys.argv[1]
START = (0, 0, 0)
logging.basicConfig(format="%(levelname)s %(message)s")
loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()
heard = {"asyncio": queue.Queue(), "blocking": queue.Queue()}


def in_loop(coroutine):
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result()


async def connect():
    return await Client.connect(ADDRESS, caller="ann").__aenter__()


async def listen_in_asyncio():
    try:
        async with Client.connect(ADDRESS) as subscriber:
            async for event in subscriber.subscribe(actor=Bell, after=START):
                heard["asyncio"].put(event.message.number)
    except Exception as error:  # noqa: BLE001
        heard["asyncio"].put(repr(error))


def listen_blocking():
    try:
        with BlockingClient.connect(ADDRESS) as subscriber:
            for event in subscriber.events(actor=Bell, after=START):
                heard["blocking"].put(event.message.number)
    except Exception as error:  # noqa: BLE001
        heard["blocking"].put(repr(error))


async def use_asyncio():
    count = await client.ask("asyncio", Tally.add())
    return count, (await client.query("asyncio", Tally.visitor()))[0]


def use_blocking():
    return blocking.ask("blocking", Tally.add()), blocking.query("blocking", Tally.visitor())[0]


def answer(name, number):
    try:
        result = FUNCTIONS[name]()
    except Exception as error:  # noqa: BLE001
        result = repr(error)
    sys.stdout.write(f"answer {name} {number} {json.dumps(result)}\n")
    sys.stdout.flush()


FUNCTIONS = {
    "asyncio": lambda: in_loop(use_asyncio()),
    "blocking": use_blocking,
    "asyncio_subscriber": heard["asyncio"].get,
    "blocking_subscriber": heard["blocking"].get,
}
client, blocking = in_loop(connect()), BlockingClient.connect(ADDRESS, caller="bob")
listening = asyncio.run_coroutine_threadsafe(listen_in_asyncio(), loop)
threading.Thread(target=listen_blocking, daemon=True).start()
for line in sys.stdin:
    threading.Thread(target=answer, args=line.split(), daemon=True).start()
