"""An HTTP request that waits for one cluster never reaches another, where its key may refer to a
different actor, and other rules may apply."""

from contextlib import contextmanager

import pytest
from access_model.wire import Site
from simulated_cluster import Cluster, backups
from simulated_cluster.builds import Loader, build_of

from leftfold.runtime.web.config import WebConfig

APP = """
from leftfold import Actor, App, command, query


class Jar(Actor[str], allow="anyone"):
    tips: int = 0

    @command({options})
    def tip(self) -> None:
        self.tips += 1

    @query({options})
    def peek(self) -> int:
        return self.tips

    @command(web=True)
    def count(self) -> int:
        return self.tips


app = App(actors=[Jar])
"""
EXPOSED = "web=True"


async def who(token):
    return token


class Cafe(Site):
    def send(self, path, key=""):
        """A list that will receive the response's status and body."""
        parts = []
        headers = {"Authorization": "Bearer ann", "Idempotency-Key": key}
        body = "{}" if path.startswith("/ask") else ""
        self.idle_connection("127.0.0.1").send(path, headers, body, lambda *got: parts.append(got))
        self.cluster.run(0.01)
        return parts

    def response(self, parts):
        self.cluster.run_until(lambda: parts, within_s=10)
        return parts[0]

    def count(self, jar):
        _, body = self.response(self.send(f"/ask/Jar/{jar}/count"))
        return int(body)


@contextmanager
def open_cafe(options):
    with Cluster(APP.format(options=options), size=1, peer_address="") as cluster:
        build, cafe = cluster.build, Cafe(cluster)
        config = WebConfig(
            app=build.name,
            app_build=Loader(build, cluster[1].config.limits.entry_bytes_max, {}).offered.names,
            app_directory=build.directory,
            caller_of=who,
        )
        with cafe.installed():
            cafe.start(config, build.app)
            assert cafe.count("known") == 0
            yield cafe


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("restored_options", [EXPOSED, ""])
@pytest.mark.parametrize(
    ("path", "key"),
    [
        ("/ask/Jar/known/tip", ""),
        ("/ask/Jar/known/tip", "once"),
        ("/ask/Jar/new/tip", ""),  # It is not sent before its actor has been looked up.
        ("/query/Jar/known/peek", ""),
    ],
)
def test_a_request_for_the_former_cluster_fails(restored_options, path, key):
    with open_cafe(restored_options) as cafe:
        cluster = cafe.cluster
        backup = backups.back_up(cluster[1])
        cluster.restart(cluster[1], build_of(APP.format(options=EXPOSED)))
        cluster.run(5)
        restored = backups.restore(cluster, backup)
        waiting = cafe.send(path, key)
        restored.start()

        status, _ = cafe.response(waiting)
        assert (status, cafe.count("known"), cafe.count("new")) == (504, 0, 0)
        status, _ = cafe.response(cafe.send(path, key))
        assert status == (200 if restored_options else 404)


def test_a_request_outlasts_a_restart_of_the_same_cluster():
    with open_cafe(EXPOSED) as cafe:
        cafe.cluster[1].kill()
        waiting = cafe.send("/ask/Jar/known/tip")
        cafe.cluster[1].start()

        status, _ = cafe.response(waiting)
        assert (status, cafe.count("known")) == (200, 1)
