"""One blocking interface for both Python clients, with shortcuts for the bundled ledger."""

import asyncio
import threading
from typing import Any, Self

from leftfold.actors.ledger import Deposit
from leftfold.runtime.client.asyncio_client import Client
from leftfold.runtime.client.blocking_client import BlockingClient

PATIENCE_S = 0.15


class EitherClient:
    """Wraps the asyncio or the blocking client in one blocking interface, so that each test runs
    with both."""

    def __init__(self, kind: str, to: Any, **options: Any) -> None:
        options = {"patience_s": PATIENCE_S} | options
        self._loop: asyncio.AbstractEventLoop | None = None
        if kind == "asyncio":
            self._loop = asyncio.new_event_loop()
            self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
            self._thread.start()
            self.client: Any = Client.connect(to, **options)
            try:
                self._run(self.client.__aenter__())
            except BaseException:
                self._stop_loop()
                raise
        else:
            self.client = BlockingClient.connect(to, **options).__enter__()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        if self._loop is None:
            self.client.close()
        else:
            self._run(self.client.aclose())
            self._stop_loop()

    def _run(self, coroutine: Any) -> Any:
        assert self._loop is not None
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(60)

    def _stop_loop(self) -> None:
        assert self._loop is not None
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(60)
        self._loop.close()

    def ask(self, cents: int, **options: Any) -> int:
        """Deposit this amount and return the balance."""
        result = self.client.ask("bank", Deposit("alice", cents), **options)
        balance: int = (result if self._loop is None else self._run(result)).cents
        return balance

    def ask_many(self, count: int) -> list[int]:
        """Pipeline `count` deposits of one cent, and return the balances."""
        pairs = [("bank", Deposit("alice", 1))] * count
        if self._loop is None:
            return [getattr(reply, "cents", reply) for reply in self.client.ask_many(pairs)]

        async def ask_all() -> list[Any]:
            pending = [self.client.ask(*pair) for pair in pairs]
            replies = await asyncio.gather(*pending, return_exceptions=True)
            return [getattr(reply, "cents", reply) for reply in replies]

        balances: list[int] = self._run(ask_all())
        return balances

    def call(self, name: str, *arguments: Any, **options: Any) -> Any:
        """Call any other method of the client."""
        result = getattr(self.client, name)(*arguments, **options)
        return result if self._loop is None else self._run(result)
