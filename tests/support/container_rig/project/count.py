"""count.py client ADDRESSES, or count.py http URL: prints each reply, until its input closes.

It retries nothing, so any failure ends it. The client also waits for the worker's receipts.
"""

import json
import select
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

from bank import Tally

from leftfold import BlockingClient

INTERVAL_S, COMMANDS_MAX = 0.2, 10_000
DEADLINE_S = 180


def count(add: Callable[[], object]) -> None:
    for _ in range(COMMANDS_MAX):
        began_s = time.monotonic()
        print(json.dumps([add(), time.monotonic() - began_s]), flush=True)
        if select.select([sys.stdin], [], [], INTERVAL_S)[0]:
            return


def post(url: str) -> object:
    with urllib.request.urlopen(f"{url}/ask/Tally/http/add", b"{}", DEADLINE_S) as response:
        return json.load(response)


def count_as_client(addresses: str) -> None:
    token = Path("certificates/token").read_text()
    with BlockingClient.connect(
        addresses, authority="certificates/ca.pem", token=token, deadline_s=DEADLINE_S
    ) as client:
        tally = client.at(Tally, "client")
        count(tally.add)
        deadline = time.monotonic() + DEADLINE_S
        while owed := tally.owed():
            assert time.monotonic() < deadline, f"{owed} receipts are missing"
            time.sleep(INTERVAL_S)


if __name__ == "__main__":
    kind, address = sys.argv[1:]
    if kind == "http":
        count(lambda: post(address))
    else:
        count_as_client(address)
