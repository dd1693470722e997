"""A seeded history for the tabs of chat_page.jsx: messages, filters, reloads, outages, logins that
change or end, a release that renames a field, and a new leader.

The seed fixes the steps, but not how they interleave with the servers' work.
"""

from contextlib import ExitStack
from random import Random

from paths import APPS
from processes.cluster import cluster
from processes.web_server import web_server
from team_chat import Channel, Desk

from browsers.chromium import browser
from leftfold import BlockingClient

APP = "team_chat:app"
CHANNELS = "red", "blue"
TABS = 3


class ChatHistory(ExitStack):
    def __init__(self, directory, seed):
        super().__init__()
        self.directory = directory
        self.rng = Random(seed)

    def start(self, pages):
        self.replicas = self.enter_context(cluster(self.directory / "cluster", APP))
        self.addresses = ",".join(f"{host}:{port}" for host, port in self.replicas.addresses)
        self.client = self.enter_context(
            BlockingClient.connect(self.replicas.addresses, caller="cy")
        )
        for name in ("front", *CHANNELS):
            self.client.at(Desk, name).open()
        for number in range(40):
            self.client.at(Channel, CHANNELS[number % 2]).say(f"old {number}")
        # Another server has the files, so that a tab can reload during an outage.
        files = self._web_server("--static", str(pages))
        self.origin = files.url
        self.web = self._web_server("--origin", self.origin)
        chromium = self.enter_context(browser())
        self.tabs = [chromium.open(f"{self.origin}/#{self.web.port}") for _ in range(TABS)]
        self.wait_for_tabs()

    def _web_server(self, *options, port=0):
        options += "--caller", "team_chat:who"
        return self.enter_context(
            web_server(self.directory, self.addresses, *options, app=APP, port=port)
        )

    def play(self):
        self._steps(40)
        self.web.kill()
        self._steps(15)
        self.web = self._web_server("--origin", self.origin, port=self.web.port)
        self.wait_for_tabs()
        self._steps(15)
        self._release()
        self._steps(15)
        self.replicas.kill(self.replicas.leader())
        self._steps(40)
        self.wait_for_tabs()

    def _release(self):
        """The pages go on reading `text`."""
        source = (APPS / "team_chat.py").read_text()
        imports = "from typing import Annotated\nfrom leftfold import Was, "
        source = source.replace("from leftfold import ", imports)
        source = source.replace("    text: str\n", '    body: Annotated[str, Was("text")]\n')
        (release := self.directory / "release").mkdir()
        (release / "team_chat.py").write_text(source)
        self.wait_for_tabs()
        assert not any(tab.run("app.isOutdated") for tab in self.tabs)
        for id in self.replicas.initial_members:
            self.replicas.stop(id)
            self.replicas.start(id, app_directory=str(release))
            self.replicas.wait_ready(id)
        for tab in self.tabs:
            tab.wait("frame.isOutdated && frame.red.at(-1).body")

    def _end_login(self, tab, channel, text):
        """A message that is written just before must wait for its author."""
        tab.wait("app.caller")
        tab.run(f"toggleFilter(); expire(); say('{channel}', 'patient {text}')")
        tab.wait("app.isLoggedOut && !frame.filtered")
        tab.run("logIn(record.user)")
        tab.wait(f"record.outcomes[`patient {text} by ${{record.user}}`]")

    def _steps(self, count):
        for _ in range(count):
            self._step()

    def _step(self):
        rng = self.rng
        tab, channel, text = rng.choice(self.tabs), rng.choice(CHANNELS), str(rng.random())
        weights = {
            f"say('{channel}', '{text}')": 12,
            f"say('{channel}', 'rude {text}')": 2,
            f"deafen(); say('{channel}', '{text}'); setTimeout(drop, 100)": 2,
            f"loadMore('{channel}')": 3,
            "togglePreview()": 3,
            f"logIn('{rng.choice(['ann', 'bob'])}')": 1,
            "toggleFilter()": 4,
            "toggleFilter(); await pause(0); toggleFilter()": 1,
            f"deafen(); toggleFilter(); await pause(20); logIn('{rng.choice(['ann', 'bob'])}')": 1,
            "end the login": 2 if self.web.process.poll() is None else 0,
            "reload": 1,
            "another client": 4,
        }
        (step,) = rng.choices([*weights], [*weights.values()])
        if step == "another client":
            self.client.at(Channel, channel).say(text)
        elif step == "end the login":
            self._end_login(tab, channel, text)
        elif step == "reload":
            tab.run(f"deafen(); say('{channel}', '{rng.choice(['', 'rude'])}{text}')")
            tab.reload()
            tab.wait("window.loadMore !== undefined")
        else:
            # The pause varies how far the step gets before the next one.
            tab.run(f"(async () => {{ {step}; await pause({rng.choice([0, 10, 60])}); }})()")

    def texts(self):
        """All messages that the cluster has."""
        lists = (self.client.at(Channel, name).latest(10_000) for name in CHANNELS)
        return [line.text for lines in lists for line in lines]

    def wait_for_tabs(self):
        for tab in self.tabs:
            tab.wait("frame.user && frame.red && frame.blue && frame.pending.length === 0")
        for tab in self.tabs:
            tab.wait(f"frame.total === {len(self.texts())}")
