"""The source of an actor that every build has, and whose handlers hidden_values.py calls."""

HIDDEN, SHOWN = "h1dden", "sh0wn"
VALUES = {
    "plain data": f"{{'items': [({SHOWN!r}, 1)]}}",
    "a record": "Card()",
    "a record deep inside": "{'items': [(Card(), 1)]}",
    "an actor": "self",
    "a model": "Member()",
    "a secret": "Member().token",
    "the declared model": "Profile()",
    "a subclass": "Member()",
    "a subclass with extra fields": f"Guest(note={HIDDEN!r})",
    "a dict with more keys": f"{{'name': {SHOWN!r}, 'note': {HIDDEN!r}}}",
}
SOURCE = f"""

@dataclass
class Card:
    number: str = {HIDDEN!r}


class Profile(BaseModel):
    name: str = {SHOWN!r}


class Member(Profile):
    password_hash: str = {HIDDEN!r}
    token: SecretStr = SecretStr({HIDDEN!r})


class Guest(Profile, extra="allow"): ...


@event(web=True, needs_key=False)
class VaultSaid:
    data: Any = None
    profile: Profile | None = None


class Vault(Actor[str], allow="anyone"):
    pin: str = {HIDDEN!r}

    def _value(self, name):
        return {{{", ".join(f"{name!r}: lambda: {value}" for name, value in VALUES.items())}}}[name]()

    @command
    def open(self) -> None: ...

    @command(web=True)
    def reply_untyped(self, name: str) -> Any:
        return self._value(name)

    @command(web=True)
    def reply_model(self, name: str) -> Profile:
        return self._value(name)

    @command(web=True)
    def emit_untyped(self, name: str) -> None:
        self.context.emit(VaultSaid(data=self._value(name)))

    @command(web=True)
    def emit_model(self, name: str) -> None:
        self.context.emit(VaultSaid(profile=self._value(name)))
"""
