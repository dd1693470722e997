"""A program with many threads may give each a small stack."""

import subprocess
import sys

PROGRAM = """
import threading
from leftfold import Actor, App, command
from leftfold.runtime.client.codec import Codec

class Pad(Actor[str]):
    @command
    def write(self, text: str) -> None: ...

App(actors=[Pad])
codec = Codec()

def send():
    print(len(codec.request("k", Pad.write("x" * 5000), False).body) > 5000)

send()
threading.stack_size(64 << 10)
threading.Thread(target=send).start()
"""


def test_a_request_is_encoded_on_one():
    assert subprocess.check_output([sys.executable, "-c", PROGRAM]).split() == [b"True", b"True"]
