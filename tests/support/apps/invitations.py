"""An app that hands out UUIDs as secrets."""

from uuid import UUID

from leftfold import Actor, App, command


class Host(Actor[str]):
    code: UUID | None = None

    @command
    def invite(self) -> UUID:
        self.code = self.context.uuid()
        return self.code


app = App(actors=[Host], strict_releases=True)
