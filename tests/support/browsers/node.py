"""The page's script in Node.js, which costs far less than a browser but has no storage."""

import json
import subprocess
from typing import Any

from processes.replica import DEADLINE_S
from processes.web_server import RunningWebServer

from leftfold.runtime.web.script import FOLDER

PRELUDE = """
const script = await import(process.argv[1]);
const connect = token => script.connect({ url: process.argv[2], token });
const until = async condition => { while (!await condition()) await new Promise(done => setTimeout(done, 5)); };
const outcome = promise => promise.catch(error => error.name);
globalThis.reportError = error => { console.error(error); process.exit(1); };
"""


def run_in_node(server: RunningWebServer, body: str) -> Any:
    """The result of an async function, which may use `connect(token)`, `until` and `outcome`."""
    program = f"{PRELUDE} console.log(JSON.stringify(await (async () => {{ {body} }})())); process.exit();"
    options = "--no-warnings", "--input-type=module"
    command = ["node", *options, "-e", program, FOLDER / "leftfold.js", server.socket_url]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)
