"""An app that puts a person's data in every place where a replica can keep it. Each copy is the
person's tag, followed by the name of the place."""

from datetime import timedelta

from leftfold import Actor, App, Effect, Rejected, Retry, command, effect, event, query, timer

PLACES = ("key", "field", "event", "reply", "timer", "effect", "rejection", "failure")


@event
class Registered:
    note: str


@event
class Erased:
    pass


@effect(retry=Retry(give_up_after_s=None))
class Welcome(Effect[None]):
    note: str


class Person(Actor[str]):
    note: str = ""

    @command
    def register(self, tag: str) -> str:
        self.note = f"{tag}-field"
        self.context.emit(Registered(f"{tag}-event"))
        self.context.set_timer(Person.remind(f"{tag}-timer"), after=timedelta(days=3_000))
        self.context.start(Welcome(f"{tag}-effect"))
        return f"{tag}-reply"

    @command
    def overwrite(self, note: str) -> None:
        self.note = note

    @command
    def reject(self, tag: str) -> None:
        raise Rejected(f"{tag}-rejection")

    @command
    def fail(self, tag: str) -> None:
        raise ValueError(f"{tag}-failure")

    @command
    def fail_later(self) -> None:
        self.context.set_timer(Person.remind("fail"), after=timedelta(milliseconds=1))

    @timer
    def remind(self, note: str) -> None:
        if note == "fail":
            raise ValueError(note)

    @command
    def erase(self) -> None:
        self.context.emit(Erased())
        self.context.delete(cancel_effects=True)

    @query
    def read(self) -> str:
        return self.note


app = App(actors=[Person])
