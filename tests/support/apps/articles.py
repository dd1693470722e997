"""An app that passes a text through each kind of message, and generates texts of an exact size."""

from random import Random
from zlib import crc32

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Rejected,
    Returned,
    command,
    effect,
    event,
    on_result,
    query,
    returned,
    timer,
)

LIMIT = 256 << 10
SIZES = LIMIT - 1, LIMIT, LIMIT + 1, LIMIT + 20_000
"""Of an encoded message. The last fits no frame."""
ALPHABETS = "abc ", 'é"\\\n', "語😀x", "\x01\x02"
"""JSON makes the last six times as long."""
FIELD_BYTES = len(b"\x81\xa4text\xdb0000")
VALUE_BYTES = len(b"\x81\xa5value\xdb0000")
"""What an encoded message adds to a long text: in the field `text`, or as a reply or a result."""


def text_for(size: int, seed: int, overhead: int = FIELD_BYTES) -> str:
    """A text whose message has exactly this size."""
    phrase = "".join(Random(seed).choices(ALPHABETS[seed % len(ALPHABETS)], k=97))
    repeats, rest = divmod(size - overhead, len(phrase.encode()))
    return phrase * repeats + "." * rest


def checksum(text: str) -> int:
    return crc32(text.encode())


@event(web=True, needs_key=False)
class Published:
    text: str


@effect
class Send(Effect[int]):
    text: str


@effect
class Fetch(Effect[str]):
    size: int
    seed: int


@effect
class Notify(Effect[None]):
    text: str


class Article(Actor[str], allow="anyone"):
    seen: list[int] = []  # noqa: RUF012

    @command(web=True)
    def take(self, text: str) -> int:
        self.seen.append(checksum(text))
        return self.seen[-1]

    @query(web=True)
    def measure(self, text: str) -> int:
        return checksum(text)

    @query(web=True)
    def checksums(self) -> list[int]:
        return self.seen

    @command(web=True)
    def reply(self, size: int, seed: int) -> str:
        text = text_for(size, seed, VALUE_BYTES)
        self.take(text)
        return text

    @command(web=True)
    def produce(self, way: str, size: int, seed: int = 0, times: int = 1) -> None:
        context, text = self.context, text_for(size, seed)
        ways = {
            "event": lambda: context.emit(Published(text)),
            "private event": lambda: context.emit(Published(text), to=["ann", "b" * 200]),
            "timer": lambda: context.set_timer(Article.remind(text), after_ns=1),
            "rejected timer": lambda: context.set_timer(Article.refuse(text), after_ns=1),
            "send": lambda: context.send(self.key, Article.take(text)),
            "ask": lambda: context.ask(self.key, Article.take(text)),
            "job": lambda: context.for_each(Article.take(text)),
            "effect": lambda: context.start(Send(text)),
            "notice": lambda: context.start(Notify(text)),
            "result": lambda: context.start(Fetch(size, seed)),
            "post": lambda: context.post("east", self.key, Article.take(text)),
        }
        for _ in range(times):
            ways[way]()

    @timer
    def remind(self, text: str) -> None:
        self.take(text)

    @timer
    def refuse(self, text: str) -> None:
        raise Rejected("on purpose")

    @on_result
    def sent(self, effect: Send, result: int | GaveUp) -> None:
        self.seen.append(0 if isinstance(result, GaveUp) else result)

    @on_result
    def fetched(self, effect: Fetch, result: str | GaveUp) -> None:
        self.seen.append(0 if isinstance(result, GaveUp) else checksum(result))

    @returned(take)
    def take_back(self, command, bounce: Returned) -> None:
        self.take(command.text)


app = App(actors=[Article], name="articles")
