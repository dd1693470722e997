"""Order flow: reading the real PITCH file, and generating flows that resemble it."""

from collections import Counter
from pathlib import Path

import pytest
from samples.domain_logs import PITCH, PITCH_ABSENT, entries, flow_steps, fold

from leftfold.actors.exchange import Cancel, Limit, Market, OrderBook, Reduce, Traded, app
from leftfold.actors.protocol.slot_layout import EVENT, HEADER, SlotType
from leftfold.actors.testing import slots_of
from leftfold.tools.demo_traffic.distributions import (
    PROBABILITIES,
    apply_action,
    quantile,
    quantiles,
)
from leftfold.tools.demo_traffic.order_flow import (
    REAL,
    Action,
    Counts,
    fit,
    generate,
    main,
    read_pitch,
    to_command,
    write_csv,
)

real = pytest.mark.skipif(not PITCH.exists(), reason=PITCH_ABSENT)


@real
def test_the_real_file_holds_what_its_description_says() -> None:
    counts = Counts()
    actions = list(read_pitch(PITCH, counts))
    kinds = Counter(action.action for action in actions)

    assert (counts.adds, counts.cancels, counts.executions, counts.hidden) == (
        10_361,
        9_592,
        20,
        27,
    )
    assert counts.cancels_full == 9_564
    assert kinds == {"add": 10_361, "cancel": 9_564, "reduce": 28, "market": 20}
    assert len({action.symbol for action in actions}) == 286
    assert actions == sorted(actions, key=lambda action: action.time_ns)


@pytest.mark.long
@real
def test_every_real_execution_finds_the_order_that_the_feed_names() -> None:
    """This shows that our matching priority is the real exchange's, and that nothing else in the
    file trades.
    """
    actions = list(read_pitch(PITCH))
    machine, egress = fold(app, entries(app, flow_steps(actions), 100))
    traded: list[Traded] = []
    for slot in slots_of(egress):
        length, type_, tag = HEADER.unpack_from(slot)
        if type_ == SlotType.EVENT and tag == 120:
            key_length = EVENT.unpack_from(slot)[7]
            traded.append(app.decode(tag, slot[EVENT.size + key_length : length]))
    executions = [
        (int(line[10:22], 36), int(line[22:28]), int(line[28:40], 36))
        for line in PITCH.read_text().splitlines()
        if line[9] == "E"
    ]

    assert [(trade.maker, trade.quantity, trade.taker) for trade in traded] == executions
    # What is left in the books is what the file added and never took out.
    books = [book for book in machine.state.actors[1].values() if isinstance(book, OrderBook)]
    shares = {"add": 1, "cancel": -1, "reduce": -1, "market": -1}
    assert len(books) == 286
    assert sum(
        level.quantity
        for order_book in books
        for half in (order_book.book.buys, order_book.book.sells)
        for level in half.levels.values()
    ) == sum(shares[action.action] * action.quantity for action in actions)


@pytest.mark.campaign
@real
def test_the_shipped_shape_is_the_one_that_was_fitted() -> None:
    assert fit(read_pitch(PITCH)) == REAL


def test_actions_become_commands() -> None:
    action = Action(7, "X", 1, "add", "buy", 100, 3)
    kinds = [to_command(action._replace(action=kind)) for kind in ("cancel", "reduce", "market")]

    assert to_command(action) == ("X", Limit(1, "buy", 100, 3))
    assert kinds == [("X", Cancel(1)), ("X", Reduce(1, 3)), ("X", Market(1, "buy", 3))]


def test_a_generated_flow_depends_only_on_its_seed() -> None:
    flow = list(generate(5, 2_000))

    assert list(generate(5, 2_000)) == flow
    assert list(generate(5, 1_000)) == flow[:1_000]
    assert list(generate(6, 2_000)) != flow


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_generated_flow_has_the_shape_of_the_real_one(seed: int) -> None:
    """Within 30 % for the rate and the middle of distributions, 6 points for the cancels.

    Fewer are cancelled than in the real flow, since more are traded away.
    """
    generated = fit(generate(seed, 20_000))

    assert generated.buy_share == pytest.approx(REAL.buy_share, abs=0.05)
    assert generated.cancel_share == pytest.approx(REAL.cancel_share, abs=0.06)
    assert generated.reduce_share == pytest.approx(REAL.reduce_share, abs=0.003)
    assert generated.market_share == pytest.approx(0.02, abs=0.008)
    assert generated.span_ns == pytest.approx(REAL.span_ns, rel=0.3)
    assert len(generated.symbols) == pytest.approx(len(REAL.symbols), rel=0.1)
    for mine, theirs in zip(generated.symbols[:5], REAL.symbols[:5], strict=True):
        assert mine / sum(generated.symbols) == pytest.approx(theirs / sum(REAL.symbols), abs=0.02)
    adds = sum(count for _, count in generated.sizes)
    sizes = dict(generated.sizes)
    for size, count in REAL.sizes:
        assert sizes.get(size, 0) / adds == pytest.approx(count / sum(REAL.symbols), abs=0.03)
    for probability in (0.25, 0.5, 0.75, 0.9):
        index = PROBABILITIES.index(probability)
        for name in ("gap_ns", "lifetime_ns", "price"):
            assert getattr(generated, name)[index] == pytest.approx(
                getattr(REAL, name)[index], rel=0.3, abs=1_000_000 if name == "gap_ns" else None
            ), (name, probability)
        assert abs(generated.distance_ticks[index] - REAL.distance_ticks[index]) <= 3


@pytest.mark.long
def test_a_generated_flow_has_only_valid_actions() -> None:
    """Cancels and reductions find their orders, new orders never cross, times never go back."""
    flow = list(generate(4, 10_000))
    machine, _ = fold(app, entries(app, flow_steps(flow), 100))
    opened: dict[str, OrderBook] = {}
    market_trades = 0
    for action in flow:
        book = opened.setdefault(action.symbol, OrderBook()).book
        rank = action.price if action.side == "buy" else -action.price
        if action.action == "add":
            assert action.order_id not in book.ranks
            assert not book.crosses(rank)
        elif action.action == "market":
            market_trades += book.crosses(10**15 if action.side == "buy" else -1)
        else:
            assert action.order_id in book.ranks
            assert action.quantity <= book.quantity(action.order_id)
        apply_action(book, action)

    assert flow == sorted(flow, key=lambda action: action.time_ns)
    assert market_trades == sum(action.action == "market" for action in flow) > 50
    for symbol, order_book in opened.items():
        assert machine.instance(OrderBook, symbol) == order_book


def test_a_flow_without_market_orders_trades_nothing() -> None:
    assert fit(generate(1, 2_000, market_share=0)).market_share == 0


def test_a_flow_without_a_new_order_has_no_shape() -> None:
    with pytest.raises(ValueError, match="no new order"):
        fit([])


def test_a_distribution_is_drawn_between_its_smallest_and_largest_value() -> None:
    points = quantiles(range(1_001))

    assert quantile(points, 0.0) == 0
    assert quantile(points, 0.5) == 500
    assert 999 <= quantile(points, 1 - 2**-53) <= 1_000


def test_the_command_line_reads_fits_and_generates(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "pitch.txt"
    path.write_text(
        "S28800011AAK27GA0000DTS000100SH    0000619200Y\n"
        "S28800012XAK27GA0000DT000040\n"
        "S28800013EAK27GA0000DT00003000001AQ00001\n"
    )

    assert main(["fit", str(path)]) == 0
    assert "cancel_share=0.0,\nreduce_share=1.0,\nmarket_share=1.0,\n" in capsys.readouterr().out
    assert main(["read", str(path)]) == 0
    assert capsys.readouterr().out == "".join(write_csv(read_pitch(path)))
    assert main(["generate", "1", "2"]) == 0
    assert capsys.readouterr().out == "".join(write_csv(generate(1, 2)))


@pytest.mark.parametrize("text", [None, "?\n"])
def test_the_command_line_says_what_is_wrong_with_a_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str | None
) -> None:
    path = tmp_path / "pitch.txt"
    if text is not None:
        path.write_text(text)

    assert main(["fit", str(path)]) == 1
    assert str(path) in capsys.readouterr().err
