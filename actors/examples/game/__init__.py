"""Snakes: a multiplayer browser game.

    leftfold run leftfold.actors.game:app --web 8080      and open http://127.0.0.1:8080

Each arena is one actor. Its timer moves all snakes ten times a second while anyone is playing.
Everything is in the log, so after a crash or an upgrade, players resume where they were.

An arena is a dict of cells. Each tick emits the cells that changed, so a page loads the arena once
and then paints the changes. A player is identified by a secret number that their page chooses.
"""

from random import Random

import attrs

from leftfold import (
    App,
    Command,
    Context,
    Rejected,
    actor,
    event,
    handler,
    message,
    on_timer,
    query,
    state,
)

WIDTH, HEIGHT = 72, 44
"""The arena wraps around at its edges."""
TICK_NS = 100_000_000
FOOD, HEAD = 1, 1 << 16
"""A cell holds FOOD, a snake's number, or that number plus HEAD; 0 means empty."""
SNAKES_MAX = 200
WILD = 4
"""The number of computer-controlled snakes while anyone is playing."""
DOTS = 30
IDLE_TICKS = 300
"""A player who has not turned for this many ticks has left. An empty arena runs this much
longer.
"""


@message(id=1)
class Joined:
    """Which snake is yours."""

    snake: int


@message(id=2)
class Join(Command[Joined]):
    """Start playing, or resume the snake that belongs to this secret."""

    name: str
    secret: int


@message(id=3)
class Turn(Command[None]):
    """0: right, 1: down, 2: left, 3: up."""

    snake: int
    secret: int
    heading: int


@message(id=4)
class World:
    """The occupied cells and their contents."""

    width: int
    height: int
    cells: dict[int, int]


@message(id=5)
class Look(Command[World]):
    """The whole arena."""


@message(id=6)
class Players:
    """(snake, name, length), the longest first."""

    players: list[tuple[int, str, int]]


@message(id=7)
class PlayersOf(Command[Players]):
    """Who is playing."""


@event(id=8, needs_key=False)
class Painted:
    """The cells that changed in a tick, with their new contents."""

    cells: dict[int, int]


@message(id=9)
class Tick:
    """Time to move."""


@state
class Snake:
    """One player; the last cell of the body is the head."""

    name: str
    secret: int
    heading: int
    body: list[int]
    turns: list[int] = attrs.field(factory=list[int])
    growth: int = 4
    idle: int = 0


@actor(id=1, key=str, emits=(Painted,), allow="anyone")
class Arena:
    """All snakes, and what is in each cell."""

    cells: dict[int, int] = attrs.field(factory=dict[int, int])
    snakes: dict[int, Snake] = attrs.field(factory=dict[int, Snake])
    last_number: int = FOOD
    deserted: int = 0
    """Ticks since the last player died or left."""

    @handler
    def join(self, command: Join, context: Context) -> Joined:
        """Put a new snake on an empty cell."""
        for number, snake in self.snakes.items():
            if snake.secret == command.secret:
                return Joined(number)
        if len(self.snakes) >= SNAKES_MAX:
            raise Rejected("the arena is full: try again when somebody has lost")
        if not command.secret or not 0 < len(command.name) <= 16:
            raise Rejected("a player needs a secret, and a name of 1 to 16 letters")
        if not self.snakes:
            context.set_timer(Tick(), after_ns=TICK_NS)
        return Joined(self._add(command.name, command.secret, context.rng))

    @handler
    def turn(self, command: Turn, context: Context) -> None:
        """Queue a turn; each tick takes one."""
        snake = self.snakes.get(command.snake)
        if snake is None or snake.secret != command.secret:
            raise Rejected("this snake is not yours")
        snake.idle = 0
        before = snake.turns[-1] if snake.turns else snake.heading
        if (before + command.heading) % 2 and len(snake.turns) < 3:  # A right angle only.
            snake.turns.append(command.heading % 4)

    @on_timer
    def tick(self, timer: Tick, context: Context) -> None:
        """Move every snake by one cell."""
        rng, painted = context.rng, dict[int, int]()
        for snake in self.snakes.values():
            snake.idle += 1
            if not snake.secret:
                self._steer(snake, rng)
            elif snake.turns:
                snake.heading = snake.turns.pop(0)
            if snake.growth:
                snake.growth -= 1
            else:
                painted[snake.body.pop(0)] = 0
        self._paint(painted)
        lost: list[int] = []
        for number, snake in self.snakes.items():
            head = step(snake.body[-1], snake.heading)
            found = self.cells.get(head, 0)
            if found > FOOD or snake.idle > IDLE_TICKS:
                lost.append(number)
                continue
            snake.growth += 3 * found
            moved = {snake.body[-1]: number, head: number | HEAD}
            snake.body.append(head)
            self._paint(moved)
            painted |= moved
        for number in lost:
            body = self.snakes.pop(number).body
            remains = {cell: FOOD if at % 3 == 0 else 0 for at, cell in enumerate(body)}
            self._paint(remains)
            painted |= remains
        self._populate(rng, painted)
        context.emit(Painted(painted))
        if self.snakes:
            context.set_timer(Tick(), after_ns=TICK_NS)

    @query
    def look(self, query: Look) -> World:
        """The whole arena."""
        return World(WIDTH, HEIGHT, self.cells)

    @query
    def players(self, query: PlayersOf) -> Players:
        """Who is playing."""
        found = [(number, one.name, len(one.body)) for number, one in self.snakes.items()]
        return Players(sorted(found, key=lambda player: -player[2]))

    def _add(self, name: str, secret: int, rng: Random) -> int:
        self.last_number = max(FOOD, self.last_number % (HEAD - 1)) + 1
        cell = self._empty_cell(rng)
        self.snakes[self.last_number] = Snake(name, secret, rng.randrange(4), [cell])
        self.cells[cell] = self.last_number | HEAD
        return self.last_number

    def _populate(self, rng: Random, painted: dict[int, int]) -> None:
        """Replenish food and wild snakes, or clear the arena once the players have gone."""
        wild = [number for number, snake in self.snakes.items() if not snake.secret]
        self.deserted = self.deserted + 1 if len(wild) == len(self.snakes) else 0
        if self.deserted > IDLE_TICKS:
            painted |= dict.fromkeys(self.cells, 0)
            self.cells.clear()
            self.snakes.clear()
        elif len(wild) < WILD:
            number = self._add("wild", 0, rng)
            painted[self.snakes[number].body[0]] = number | HEAD
        if self.snakes and [*self.cells.values()].count(FOOD) < DOTS:
            cell = self._empty_cell(rng)
            painted[cell] = self.cells[cell] = FOOD

    def _steer(self, snake: Snake, rng: Random) -> None:
        """Turn occasionally, and avoid obstacles."""
        headings = [snake.heading, (snake.heading + 1) % 4, (snake.heading + 3) % 4]
        if rng.random() < 0.1:
            headings.reverse()
        for heading in headings:
            if self.cells.get(step(snake.body[-1], heading), 0) <= FOOD:
                snake.heading, snake.idle = heading, 0
                return

    def _paint(self, painted: dict[int, int]) -> None:
        for cell, value in painted.items():
            if value:
                self.cells[cell] = value
            else:
                self.cells.pop(cell, None)

    def _empty_cell(self, rng: Random) -> int:
        while (cell := rng.randrange(WIDTH * HEIGHT)) in self.cells:
            pass
        return cell


def step(cell: int, heading: int) -> int:
    """The next cell in this direction."""
    y, x = divmod(cell, WIDTH)
    x += (1, 0, -1, 0)[heading]
    y += (0, 1, 0, -1)[heading]
    return y % HEIGHT * WIDTH + x % WIDTH


app = App(actors=[Arena], name="snakes", web=[Join, Turn, Look, PlayersOf, Painted])
