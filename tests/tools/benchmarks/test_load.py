"""The load generators apply every transfer exactly once, and report consistent results."""

import msgspec
import pytest
from harnesses.gateway_thread import Fold, RunningGateway

from leftfold.actors import ledger as bundled
from leftfold.actors.ledger import Transfer, app
from leftfold.actors.limits import Limits
from leftfold.tools.benchmarks.load import frames_load as load
from leftfold.tools.benchmarks.load import plain_ledger_app


@pytest.mark.campaign
@pytest.mark.parametrize("module", [bundled, plain_ledger_app])
def test_every_transfer_of_a_load_is_applied_once(module) -> None:
    fold = Fold(module.app, Limits(session_window=64))
    with RunningGateway(fold, window=64) as served:
        results = load.throughput(
            served.host, served.port, commands=4012, sessions=4, window=1000, accounts=50
        )
        ledger = fold.machine.instance(module.Ledger, load.LEDGER)

    assert (results["commands"], results["failures"], results["refused"]) == (4012, 0, 0)
    assert results["per_second"] > 0
    expected = {load.account(number): load.opening_cents(number) for number in range(50)}
    for connection in range(4):
        for command in load.transfers(connection, 1003, 50):
            transfer = msgspec.msgpack.decode(command.body, type=Transfer)
            expected[transfer.source] -= 1
            expected[transfer.target] += 1
    assert ledger.accounts == expected
    assert expected != {load.account(number): load.opening_cents(number) for number in range(50)}


def test_latencies_are_ordered_percentiles_of_answered_transfers() -> None:
    with RunningGateway(Fold(app)) as served:
        results = load.latency(served.host, served.port, commands=200, warm_up=10, accounts=20)

    assert 0 < results["p50_us"] <= results["p99_us"] <= results["p999_us"] <= results["max_us"]
