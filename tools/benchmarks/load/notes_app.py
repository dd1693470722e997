"""Actors that each keep some bytes, as a key of etcd does (../far.py)."""

from ....actors import Actor, App, command


class Note(Actor[int]):
    """One value."""

    data: bytes = b""

    @command
    def put(self, data: bytes) -> None:
        """Replace the value."""
        self.data = data


app = App(actors=[Note], name="notes")
