"""A secret in every place that a tool shows: an argument, a reply, an event, the state, a timer and an
effect."""

from datetime import timedelta
from typing import Any

from pydantic import BaseModel, SecretStr

from leftfold import Actor, App, Effect, command, effect, event, timer


class Login(BaseModel):
    name: str
    password: SecretStr


@event
class Joined(Login): ...


@effect
class Welcome(Login, Effect[None]): ...


class Vault(Actor[str]):
    login: Login | None = None
    former: dict[str, Login] = {}  # noqa: RUF012
    anything: Any = None

    @command
    def join(self, login: Login) -> Login:
        self.login = self.former["first"] = login
        self.anything = [login.password]
        self.context.emit(Joined(**login.model_dump()))
        self.context.start(Welcome(**login.model_dump()))
        self.context.set_timer(Vault.expire(login), after=timedelta(days=1))
        return login

    @timer
    def expire(self, login: Login) -> None: ...


app = App(actors=[Vault], name="vault")
