"""The cache, with a planted bug: a gateway that has imported it loops forever after a SIGWINCH."""

import signal

from leftfold import App
from leftfold.actors.cache import Cache


def spin(number, frame):
    while True:
        pass


signal.signal(signal.SIGWINCH, spin)
app = App(actors=[Cache])
