"""Values that JSON cannot express directly pass through a replica, HTTP and every tool."""

import http.client
import json
from urllib.parse import quote
from uuid import UUID

import pytest
from paths import APPS
from processes.command import leftfold
from processes.replica import DEADLINE_S, replica, wait_until
from processes.web_server import web_server

KEY, HUGE = str(UUID(int=7)), hex(-(10**5000))
SENT = {"cells": [[[1, 2], "/w=="]], "ratio": "inf", "huge": HUGE}
AS_STATE = SENT | {"cells": [[[1, 2], "ff"]]}


def cli(*arguments: object, code: int = 0) -> str:
    done = leftfold(*arguments, cwd=APPS)
    assert done.returncode == code and "Traceback" not in done.stderr, done.stdout + done.stderr
    return done.stdout


@pytest.mark.long
def test_every_reader_shows_them(tmp_path):
    data = tmp_path / "data"
    with (
        replica(data, "odd_values:app") as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", app="odd_values:app") as web,
    ):

        def request(method, path, body=None):
            connection = http.client.HTTPConnection("127.0.0.1", web.port, timeout=DEADLINE_S)
            connection.request(method, path, body, {"Connection": "close"})
            return connection.getresponse()

        with request("GET", "/events/Board/Placed") as events:
            assert events.readline() == b": connected\n"
            with request("POST", f"/ask/Board/{KEY}/place", json.dumps({"odd": SENT})) as reply:
                assert json.load(reply) == SENT
            event = next(line for line in events if line.startswith(b"data: "))
            assert json.loads(event[6:]) == {"key": KEY, "event": {"odd": SENT}}
        cells = quote(json.dumps(SENT["cells"]), safe="")
        with request("GET", f"/query/Board/{KEY}/holds?cells={cells}") as answer:
            assert json.load(answer) is True

        connect = "--connect", f"127.0.0.1:{running.port}"
        wait_until(lambda: KEY in cli("parked", *connect), "the timer is parked")
        failures = wait_until(lambda: running.status()["failures"], "the failure is reported")
        assert failures["newest"][0]["key"] == KEY
        assert json.loads(cli("state", "Board", KEY, *connect))["state"] == {"odd": AS_STATE}
        cli("export", "odd_values:app", "--to", tmp_path / "out.jsonl", "--once", *connect)
        assert json.loads((tmp_path / "out.jsonl").read_text())["fields"] == {"odd": SENT}
        assert json.loads((data / "replica.json").read_text())["generation"] == 1

    line = json.loads(cli("log", data, "--type", "Board.place"))
    assert (line["key"], line["fields"]) == (KEY, {"odd": SENT})
    at = f"{line['index']}.{line['ordinal']}"
    replayed = json.loads(cli("state", "Board", KEY, "--dir", data, "--at", at))
    assert replayed["state"] == {"odd": AS_STATE}
    command = data, line["session"], line["request"]
    traced = json.loads(cli("trace", *command, "--json"))
    assert traced["command"]["fields"]["odd"] == traced["reply"]["value"] == SENT
    assert cli("trace", *command).count("'ratio': 'inf'") == 2
    assert HUGE in cli("replay", data, "--to", at)
    assert HUGE in cli("diff", data, "--from", line["index"] - 1, "--json", code=3)
    cli("upgrade", "--check", "odd_values:app", "--dir", data)

    source = (APPS / "odd_values.py").read_text()
    negated = source.replace("return odd", "return Odd(odd.cells, -odd.ratio, odd.huge)")
    (tmp_path / "negated.py").write_text(negated)
    checked = leftfold("upgrade", "--check", "negated:app", "--dir", data, cwd=tmp_path)
    assert "ratio was 'inf', would be '-inf'" in checked.stdout, checked.stdout + checked.stderr
