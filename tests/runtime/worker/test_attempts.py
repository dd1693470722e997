"""Each attempt knows its number, and has Sentry scopes of its own."""

import asyncio

import sentry_sdk
from services.external_services import FoldedCluster, until

from leftfold import Actor, App, Effect, Retry, command, effect, effect_attempt
from leftfold.runtime.worker.process import Worker


@effect(retry=Retry(first_s=0.001))
class Render(Effect[None]):
    pass


class Job(Actor[str]):
    @command
    def begin(self) -> None:
        self.context.start(Render())


app = App(actors=[Job])


def test_an_attempt_has_its_number_and_none_of_the_earlier_tags():
    tags = []

    def render(effect, key):
        sentry_sdk.set_tag(f"attempt {effect_attempt()}", "yes")
        tags.append([*sentry_sdk.get_isolation_scope()._tags])
        if effect_attempt() < 3:
            raise ConnectionError

    cluster = FoldedCluster(app)
    worker = Worker(app, {app.id_of(Render): render}, cluster, 2)

    def has_finished():
        cluster.fold.advance(seconds=0.001)
        return worker.finished

    async def main():
        sentry_sdk.get_isolation_scope()  # As `init` does. Tasks inherit it.
        cluster.fold.at(Job, "a").begin()
        await until(has_finished, asyncio.create_task(worker.run()))

    asyncio.run(main())
    assert tags == [["attempt 1"], ["attempt 2"], ["attempt 3"]]
    assert effect_attempt() == 1
