"""The snake game: snakes eat, turn, crash and leave, and the log replays to the same state."""

import pytest

from leftfold import Folded, Rejected
from leftfold.actors.game import (
    FOOD,
    HEAD,
    IDLE_TICKS,
    WILD,
    Arena,
    Join,
    Look,
    Painted,
    PlayersOf,
    Turn,
    app,
    step,
)

MAIN = "main"


def test_a_page_that_applies_the_events_matches_the_arena() -> None:
    fold = Folded(app)
    snakes = [fold.ask(MAIN, Join(f"player {at}", at)).snake for at in range(1, 6)]
    cells = dict(fold.ask(MAIN, Look()).cells)
    seen = len(fold.events)
    for at in range(60):
        fold.advance(seconds=0.1)
        for number in snakes:
            if number in fold.actor(Arena, MAIN).snakes:
                fold.ask(MAIN, Turn(number, snakes.index(number) + 1, at % 4))
    for event in fold.events[seen:]:
        assert isinstance(event.message, Painted)
        cells |= event.message.cells

    arena = fold.actor(Arena, MAIN)
    assert {cell: value for cell, value in cells.items() if value} == arena.cells
    for number, snake in arena.snakes.items():
        assert arena.cells[snake.body[-1]] == number | HEAD
        assert all(arena.cells[cell] == number for cell in snake.body[:-1])
    fold.check_replay(every=20)


def test_a_snake_that_runs_into_another_becomes_food() -> None:
    fold = Folded(app, strict=False)
    number = fold.ask(MAIN, Join("ann", 1)).snake
    arena = fold.actor(Arena, MAIN)
    snake = arena.snakes[number]
    arena.cells[step(snake.body[-1], snake.heading)] = 99
    fold.ask(MAIN, Join("bob", 2))
    fold.advance(seconds=0.1)

    assert number not in arena.snakes
    assert arena.cells[snake.body[0]] == FOOD


def test_a_player_keeps_their_snake_and_nobody_else_can_steer_it() -> None:
    fold = Folded(app)
    number = fold.ask(MAIN, Join("ann", 1)).snake

    assert fold.ask(MAIN, Join("ann", 1)).snake == number
    with pytest.raises(Rejected, match="not yours"):
        fold.ask(MAIN, Turn(number, 2, 1))
    with pytest.raises(Rejected, match="a name of 1 to 16 letters"):
        fold.ask(MAIN, Join("", 3))


def test_an_arena_without_players_goes_idle() -> None:
    fold = Folded(app, strict=False)
    fold.ask(MAIN, Join("ann", 1))
    fold.advance(seconds=1)
    assert len(fold.ask(MAIN, PlayersOf()).players) == 1 + WILD
    fold.advance(seconds=2 * IDLE_TICKS / 10 + 1)

    assert fold.ask(MAIN, PlayersOf()).players == []
    assert fold.actor(Arena, MAIN).cells == {}
    assert fold.machine.state.timers.by_id == {}


def test_the_game_goes_on_where_it_was_after_an_outage() -> None:
    fold, undisturbed = Folded(app), Folded(app)
    for each in fold, undisturbed:
        each.ask(MAIN, Join("ann", 1))

    fold.outage(seconds=3600)
    undisturbed.advance(seconds=0.1)

    assert len(fold.events) == len(undisturbed.events)
    assert fold.actor(Arena, MAIN).snakes[2].body == undisturbed.actor(Arena, MAIN).snakes[2].body
    fold.advance(seconds=0.1)
    assert len(fold.events) == len(undisturbed.events) + 1
