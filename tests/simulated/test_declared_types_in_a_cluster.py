"""All replicas begin to enforce declared types at one entry, and replay earlier ones as they ran."""

from contextlib import aclosing

import pytest
from simulated_cluster import Cluster, build_of

from leftfold import Rejected

MEMBERS = """
from dataclasses import dataclass
from typing import Annotated, NewType
from annotated_types import Gt
from leftfold import Actor, App, command, event

Age = NewType("Age", Annotated[int, Gt(0)])

@dataclass
class Profile:
    name: str

@dataclass
class Login(Profile):
    password: str

@event
class Joined:
    profile: Profile

class Member(Actor[int]):
    age: Age = Age(1)

    @command
    def join(self, age: Age) -> None:
        self.age = age
        self.context.emit(Joined(Login("ann", "secret")))

app = App(actors=[Member], strict_releases=True)
"""


@pytest.mark.campaign
def test_an_upgrade_of_leftfold_changes_events_and_constraints_at_one_entry():
    build = build_of(MEMBERS)

    async def leaks(client):
        async with aclosing(client.subscribe(actor=build.Member)) as events:
            return [b"secret" in (await anext(events)).body for _ in range(4)]

    with Cluster(build.with_rules(11)) as cluster:
        for key in range(3):
            cluster.ask(key, build.Member.join(0))
        cluster.stop()
        for replica in cluster:
            replica.start(build)
        cluster.run(1)
        cluster.ask(3, build.Member.join(30))

        for replica in cluster:
            replica.cut_power()
            replica.start()
            cluster.converge()
            cluster.transfer(replica)
            with pytest.raises(Rejected, match="greater than 0"):
                cluster.ask(4, build.Member.join(0))
            assert cluster.complete(leaks(cluster.open_client())) == [True, True, True, False]
