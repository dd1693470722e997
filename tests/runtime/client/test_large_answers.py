"""Both clients and `Folded` get answers of up to 8 MiB."""

import asyncio

import pytest
from boards import Board, app, cards
from harnesses.gateway_thread import Fold, RunningGateway

from leftfold import BlockingClient, Client, Folded, ReplyTooLarge
from leftfold.testing import CommandFailed


class CountingFold(Fold):
    queries = 0

    def answer(self, slots):
        self.queries += sum(slot[4] == 5 for slot in slots)
        return super().answer(slots)


@pytest.fixture
def served():
    fold = CountingFold(app)
    fold.start_term()
    with RunningGateway(fold, linger_ns=10**8, output_bytes_max=256 * 1024) as gateway:
        yield gateway


def test_folded_has_the_same_limit():
    board = Folded(app).at(Board, "launch")
    board.resize(8_300)
    assert board.show() == cards(8_300)
    with pytest.raises(CommandFailed, match=r"let Board\.first return one page at a time"):
        board.first(8_400)


def test_the_blocking_client_gets_the_largest_answer(served):
    with BlockingClient(served.host, served.port) as client:
        board = client.at(Board, "launch")
        board.resize(8_300)
        assert board.show() == cards(8_300)
        with pytest.raises(ReplyTooLarge, match="8388608 are allowed"):
            board.first(8_400)


def test_more_answers_at_once_than_the_gateway_holds_all_arrive_and_run_at_most_twice(served):
    sizes = [2_000 + number if number % 3 else 1 for number in range(30)]

    async def run():
        async with Client(served.host, served.port) as client:
            await client.ask("launch", Board.resize(0))
            await client.query("launch", Board.first(0))
            served.backend.queries = 0
            queries = [client.query("launch", Board.first(size)) for size in sizes]
            return await asyncio.gather(*queries)

    assert asyncio.run(run()) == [cards(size) for size in sizes]
    assert served.backend.queries <= 2 * len(sizes)
