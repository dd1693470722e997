"""A web server and its clients: plain HTTP, server-sent events and a page, which runs in Node.js."""

import http.client
import json
import re
import subprocess
import time
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from .findings import Refused, Wrong, gist
from .formats import HTTP, JAVASCRIPT, parse_json
from .programs import DEADLINE_S, Program
from .worlds import Answer, rejection_of

USER = "bob"
READY = re.compile(r"Ready on http://127\.0\.0\.1:(\d+)")
STATUSES = {200: "OK", 403: "FORBIDDEN", 409: "REJECTED", 500: "FAILED"}
ERRORS = {"Rejected": "REJECTED", "Forbidden": "FORBIDDEN", "ActorFailed": "FAILED"}


def key_text(key):
    """A key as a path or a command line has it."""
    return key.hex() if isinstance(key, bytes) else str(key)


def fetch(port, path, body=None, headers=None):
    """The status and the text of a response. A request with a body is a POST."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as connection:
        text = None if body is None else json.dumps(body)
        connection.request("GET" if body is None else "POST", path, text, headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


class Web:
    def __init__(self, app, address):
        Path("login.py").write_text("def who(token):\n    return token\n")
        options = "--caller", "login:who", "--grace-s", 0.3, "--rate", 10_000
        self.program = Program("web", app, "--connect", address, "--port", 0, *options)
        self.port = int(self.program.wait_for(READY)[1])

    def close(self):
        self.program.stop()

    def request(self, verb, names, body=None, headers=None, parameters=""):
        path = "/".join(["", verb, *(quote(name, safe="") for name in names)]) + parameters
        headers = {"Authorization": f"Bearer {USER}"} | (headers or {})
        status, text = fetch(self.port, path, body, headers)
        if status not in STATUSES:
            detail = parse_json(text)["detail"]
            raise Refused(f"status {status}: {gist(detail)}", f"{path} {body}: {text}")
        if status == 500 and "ActorFailed" not in text and '"Failed"' not in text:
            raise Wrong("status 500", f"{path} {body}: {text}")
        shown = parse_json(text)
        if status == 200:
            return Answer("OK", shown, HTTP)
        return Answer(STATUSES[status], shown["detail"], HTTP, rejection_of(shown.get("rejection")))

    def events(self, actor, event, count, user):
        """The first server-sent events of a class, from the start of the log."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE_S)
        headers = {"Authorization": f"Bearer {user}", "Last-Event-ID": "elsewhere:0.0.0"}
        with closing(connection):
            connection.request("GET", f"/events/{quote(actor)}/{quote(event)}", headers=headers)
            response, events = connection.getresponse(), []
            deadline_s = time.monotonic() + DEADLINE_S  # A quiet stream still has comments.
            while len(events) < count and time.monotonic() < deadline_s:
                if not (line := response.readline()):
                    break
                if line.startswith(b"data: "):
                    events.append(parse_json(line.removeprefix(b"data: ").decode()))
        return events


class Page:
    """Runs JavaScript with the client that the web server serves; see page.mjs."""

    def __init__(self, web):
        directory = Path(f"page-{web.port}")
        directory.mkdir(exist_ok=True)
        (directory / "package.json").write_text('{"type": "module"}')
        scripts = ["leftfold.js"]
        for name in scripts:
            text = fetch(web.port, f"/{name}")[1]
            (directory / name).write_text(text)
            imported = re.findall(r'^import .* from "\./(.*)";', text, re.MULTILINE)
            scripts += set(imported) - set(scripts)
        command = ["node", "--no-warnings"]
        command += [Path(__file__).with_name("page.mjs"), (directory / scripts[0]).absolute()]
        command += [f"ws://127.0.0.1:{web.port}/leftfold", USER, str(DEADLINE_S)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = subprocess.Popen(command, **pipes)

    def close(self):
        self.process.kill()
        self.process.communicate()

    def run(self, body):
        """The outcome of the body of an async function, which sees `app`, `connect` and `first`."""
        self.process.stdin.write(json.dumps(body).encode() + b"\n")
        self.process.stdin.flush()
        outcome = parse_json(self.process.stdout.readline().decode())
        if "result" in outcome:
            return Answer("OK", outcome["result"], JAVASCRIPT)
        name, message = outcome["error"]
        if name not in ERRORS:
            error = Refused if name in ("TypeError", "BadRequest") else Wrong
            raise error(f"{name}: {gist(message.rpartition(' is ')[2])}", f"{body}: {message}")
        return Answer(ERRORS[name], message, JAVASCRIPT, rejection_of(outcome["rejection"]))


def actor_expression(actor, key, app="app"):
    """How a page refers to an actor."""
    return f"{app}.actor({json.dumps(actor.name)})({actor.key.to_javascript(key)})"
