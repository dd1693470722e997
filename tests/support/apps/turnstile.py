"""An app whose command takes 20 ms, however busy the machine is, and uses no CPU time."""

import ctypes

from leftfold import Actor, App, command, query

usleep = ctypes.CDLL(None).usleep


class Turnstile(Actor[str]):
    passed: tuple[int, ...] = ()

    @command
    def admit(self, visitor: int) -> None:
        usleep(20_000)
        self.passed += (visitor,)

    @query
    def visitors(self) -> tuple[int, ...]:
        return self.passed


app = App(actors=[Turnstile])
