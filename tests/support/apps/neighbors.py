"""Effects that share workers and providers."""

from leftfold import Actor, App, Effect, Retry, command, effect
from leftfold.webhook import Webhook


@effect(group="team")
class Mail(Effect[None]):
    team: str
    region: str = ""


@effect(group="team", per_second=20, retry=Retry(give_up_after_s=600))
class Text(Effect[None]):
    team: str


@effect(lease_s=60, heartbeat_timeout_s=3)
class Export(Effect[None]):
    pass


class Team(Actor[str]):
    @command
    def mail(self, count: int = 1, region: str = "") -> list[str]:
        return [self.context.start(Mail(self.key, region)) for _ in range(count)]

    @command
    def text(self, count: int = 1) -> list[str]:
        return [self.context.start(Text(self.key)) for _ in range(count)]

    @command
    def export(self) -> str:
        return self.context.start(Export())

    @command
    def call(self, url: str, headers: dict[str, str], count: int = 1) -> list[str]:
        return [self.context.start(Webhook(url, headers=headers)) for _ in range(count)]

    @command
    def announce(self, hosts: list[str]) -> None:
        for host in hosts:
            self.context.start(Webhook(f"https://{host}/"))


app = App(actors=[Team], strict_releases=True)
