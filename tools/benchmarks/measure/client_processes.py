"""Starts a benchmark's clients in processes of their own, and gives them instructions.

A client reads one line of JSON from stdin for each instruction, and answers with one line on stdout.
Sending and reading are separate steps, so that several clients can work at the same time.
"""

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from ....runtime.errors import OperatorError
from ...replicas.child_process import tied_to_parent

type ClientProcess = subprocess.Popen[str]


def start_client(stack: ExitStack, command: list[str], folder: Path) -> ClientProcess:
    """Start a client in `folder`. It is killed when `stack` is closed."""
    pipe = subprocess.PIPE
    client = subprocess.Popen(
        tied_to_parent(command), cwd=folder, stdin=pipe, stdout=pipe, text=True
    )
    stack.enter_context(client)
    stack.callback(client.kill)
    return client


def instruct(client: ClientProcess, instruction: tuple[object, ...]) -> None:
    """Send the name of an action and its arguments, without waiting for the answer."""
    print(json.dumps(instruction), file=client.stdin, flush=True)


def read_answer(client: ClientProcess) -> Any:
    """Wait for the client's next answer."""
    assert client.stdout is not None
    line = client.stdout.readline()
    if not line:
        raise OperatorError("A client process has failed; its error is above.")
    return json.loads(line)
