"""Runs the gateway's code for Redis clients without sockets, together with an app's real machine;
the test drives every step."""

import struct

from processes.resp_client import replies_in

from harnesses.gateway_thread import Fold, slots_of
from harnesses.socketless_connections import SocketlessConnections
from leftfold.actors import App
from leftfold.runtime._native import lib
from leftfold.runtime.gateway.resp.command_table import CommandTable
from leftfold.runtime.replica.config import GatewayLimits


class SocketlessRespClients(SocketlessConnections):
    """RESP connections of a gateway, the machine that answers them, and the slots that it has not
    processed yet."""

    def __init__(
        self,
        app: App,
        *,
        tokens: tuple[bytes, ...] = (),
        frame_bytes_max: int = 65536,
        output_bytes_max: int = 1 << 20,
        **limits: int,
    ) -> None:
        size_limits = {"frame_bytes_max": frame_bytes_max, "output_bytes_max": output_bytes_max}
        super().__init__(tokens=tokens, **size_limits, **limits)
        self.protocol = CommandTable.of(app).add_to(self.handle, GatewayLimits(**size_limits))
        self.fold = Fold(app)
        self.slots: list[bytes] = []

    def connect(self) -> int:
        """Open a RESP connection."""
        number: int = lib.gateway_open(self.handle, -1, self.protocol, self.now_ns)
        return number

    def send(self, number: int, data: bytes) -> None:
        """Receive these bytes from a client, and queue the resulting slots."""
        self.slots += slots_of(self.feed(number, data))

    def answer(self) -> bool:
        """Let the machine process the waiting slots as one entry; returns whether there were
        any."""
        slots, self.slots = self.slots, []
        if slots:
            run = self.fold.answer(slots)
            assert lib.gateway_deliver(self.handle, run, len(run), self.now_ns) == len(run)
        return bool(slots)

    def settle(self, number: int) -> list[bytes]:
        """Process slots and replies until none are left; returns all replies."""
        data = b""
        while True:
            moved = self.answer()
            data += self.take(number)
            if self.state(number) != 2:
                break
            self.flush()
            self.slots += slots_of(self.resume())
            if not moved and not self.slots:
                break
        return replies_in(data)

    def ask(self, number: int, data: bytes) -> list[bytes]:
        """Send a request; returns the replies."""
        self.send(number, data)
        return self.settle(number)

    def kinds(self) -> list[int]:
        """The types of the slots that the machine has not processed yet."""
        return [struct.unpack_from("<H", slot, 4)[0] for slot in self.slots]
