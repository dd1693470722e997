"""Commands that call one function of floats many times."""

import math

from leftfold import Actor, App, command

CALLS = 2_000
XS = tuple(0.01 + number / 317 for number in range(CALLS))
YS = XS[::-1]


class Calculator(Actor[str]):
    last: float = 0.0

    @command
    def compute(self, name: str) -> None:
        arguments = (XS, YS) if name in ("atan2", "pow") else (XS,)
        function = pow if name == "pow" else getattr(math, name)
        self.last = [*map(function, *arguments)][-1]


app = App(actors=[Calculator])
