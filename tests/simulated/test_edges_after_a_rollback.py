"""The web server and the importer fill in the defaults of the build that they know. Their commands run
even if the cluster has returned to a build without such an argument."""

import json

import pytest
from simulated_cluster import Cluster
from simulated_cluster.builds import build_of
from simulated_cluster.web import web_server

from leftfold.actors._native import marked_names
from leftfold.actors.codec.integers import encode
from leftfold.actors.post import by_id
from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.runtime.streams.records import MessageReader
from leftfold.runtime.web.pages.page_arguments import checked_frame
from leftfold.runtime.web.wire.browser_protocol import Frame

OLD = """
from datetime import datetime
from leftfold import Actor, App, command


class Diary(Actor[int], allow="anyone"):
    @command(web=True)
    def note(self, at: datetime) -> None: ...


app = App(actors=[Diary])
"""
NEW = OLD.replace("at: datetime", "at: datetime, mood: int = 0")
AT = "2026-01-01T00:30:00+02:00"
"""The web server builds a page's message anew if it has a local time."""


@pytest.mark.parametrize("key", ["", "once"])
@pytest.mark.parametrize(("passed", "status"), [({}, 200), ({"mood": 0}, 400)])
def test_an_http_command_runs_unless_it_passes_the_new_argument(key, passed, status):
    with Cluster(OLD, size=1) as cluster, web_server(cluster, build_of(NEW).app) as web:
        response = cluster.complete(web.http("ask", "Diary.note", key=key, at=AT, **passed))

        assert response.status == status


@pytest.mark.parametrize(("passed", "marked"), [({}, {"mood"}), ({"mood": 0}, set())])
def test_a_pages_command_and_an_imported_one_have_their_omissions_marked(passed, marked):
    app = build_of(NEW).app
    (route,) = app.commands.values()
    frame = Frame(SlotType.COMMAND, route.message_id, 1, 1, 0, b"", encode({"at": AT} | passed))
    line = json.dumps({"message": "Diary.note", "key": 0, "fields": {"at": AT} | passed})

    assert marked_names(checked_frame(route, frame, 1000).body) == marked
    imported = by_id(MessageReader(app)(line.encode()).command, app.ids)
    assert marked_names(imported.body) == marked
