"""An app whose tenants share workers and a provider, for the benchmarks `neighbors` and `waiting`."""

from leftfold import Actor, App, Effect, GaveUp, command, effect, on_result
from leftfold.webhook import Response, Webhook


@effect(group="tenant")
class Mail(Effect[None]):
    tenant: str
    region: str = "east"


@effect(per_second=20)
class Text(Effect[None]):
    pass


class Tenant(Actor[str]):
    answered: int = 0

    @command
    def mail(self, count: int) -> list[str]:
        return [self.context.start(Mail(self.key)) for _ in range(count)]

    @command
    def text(self) -> None:
        self.context.start(Text())

    @command
    def notify(self, url: str) -> None:
        self.context.start(Webhook(url, '{"paid": true}'))

    @on_result
    def notified(self, call: Webhook, result: Response | GaveUp) -> None:
        self.answered += 1


app = App(actors=[Tenant], timers_max=10_000_000)
