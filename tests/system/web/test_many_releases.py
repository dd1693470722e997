"""One web server, one open page and one Python client outlast a hundred releases of their app."""

import os
import runpy
from urllib.request import urlopen

import pytest
from browsers.chromium import browser
from campaign_length import rounds
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import web_server

from leftfold import BlockingClient
from leftfold.tools.sql.runner import resident_bytes

SOURCE = """
from leftfold import Actor, App, command, event, query

@event(web=True, needs_key=False)
class Counted:
    count: int

class Counter(Actor[str], allow="anyone"):
    count: int = 0

    @command(web=True)
    def add(self) -> int:
        self.count += 1
        self.context.emit(Counted(self.count))
        return self.count

    @query(web=True)
    def total(self) -> int:
        return self.count

    @query(web=True)
    def only_in_release_{release}(self) -> int:
        return {release}

app = App(actors=[Counter], strict_releases=True)
"""
PAGE = """<!doctype html><title>counter</title><script type="module">
import { connect } from "./leftfold.js";
window.heard = [];
window.counter = connect().Counter("a");
counter.on("Counted", ({ count }) => heard.push(count), { last: 1 });
counter.live("total", {}, total => { window.total = total; });
</script>"""
BYTES_PER_RELEASE_MAX = 1 << 20
SPARE_FILES = 5


def offers(web, query):
    with urlopen(f"{web.url}/openapi.json", timeout=DEADLINE_S) as response:
        return query in response.read().decode()


def open_files(pid):
    return len(os.listdir(f"/proc/{pid}/fd"))


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_no_command_or_event_is_lost_in_a_hundred_releases(tmp_path):
    module, pages, releases = tmp_path / "counters.py", tmp_path / "pages", rounds(100)
    module.write_text(SOURCE.format(release=0))
    pages.mkdir()
    (pages / "index.html").write_text(PAGE)
    start = {"directory": tmp_path / "data", "app": "counters:app", "app_directory": str(tmp_path)}
    serve = {"app": "counters:app", "cwd": tmp_path}
    with (
        replica(**start) as first,
        BlockingClient("127.0.0.1", port := first.port, deadline_s=DEADLINE_S) as client,
        web_server(tmp_path, f"127.0.0.1:{port}", "--static", str(pages), **serve) as web,
        browser() as chromium,
    ):
        counter = client.at(runpy.run_path(str(module))["Counter"], "a")
        assert counter.add() == 1
        page = chromium.open(web.url)
        page.wait("window.total === 1 && heard.length === 1")
        assert offers(web, "only_in_release_0")
        files, memory_bytes = open_files(web.process.pid), resident_bytes(web.process.pid)
        first.end()

        for release in range(1, releases + 1):
            module.write_text(SOURCE.format(release=release))
            query, count = f"only_in_release_{release}", 2 * release + 1
            with replica(**start, port=port):
                wait_until(lambda query=query: offers(web, query), "the new build")
                assert counter.add() == count - 1
                assert page.run("counter.ask('add', {})") == count
                page.wait(f"total === {count} && heard.length >= {count}")
                assert page.run(f"counter.query('{query}', {{}})") == release

        assert page.run("heard") == list(range(1, 2 * releases + 2))
        assert page.errors == []
        assert open_files(web.process.pid) <= files + SPARE_FILES
        grown_bytes = resident_bytes(web.process.pid) - memory_bytes
        print(f"The web server grew by {grown_bytes:,} bytes in {releases} releases.")
        assert grown_bytes < releases * BYTES_PER_RELEASE_MAX
