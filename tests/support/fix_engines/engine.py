"""A member's engine in `Folded` that keeps its numbers and its orders, and reconnects by itself.

Like QuickFIX, it stores orders while it has no connection, counts any Logout, and forgets everything
at its own reset.
"""

from .peers import FoldedPeer, stamp


class Engine:
    def __init__(self, fold, translator, *, asks_for_reset=False) -> None:
        self.fold, self.translator, self.asks_for_reset = fold, translator, asks_for_reset
        self.next_in = self.next_out = 1
        self.peer, self.is_logged_on, self.store, self.is_fresh = None, False, {}, False
        self.orders, self.wiped, self.reports, self.rejects = [], [], [], []
        self.unmarked_repeats, self.early, self.has_asked = [], {}, False

    def order(self, *, is_lost=False) -> None:
        if self.is_fresh:  # Its Logon must have the number 1.
            return
        self.orders.append(id := str(len(self.orders)))
        self.store[self.next_out] = id, stamp(self.fold.time_ns / 1e9)
        if self.is_logged_on and not is_lost:
            self._send("D", f"11={id}|")
        else:
            self.next_out += 1

    def reset(self) -> None:
        if self.is_logged_on:
            self._send("5")
        self.drop()
        self.wiped += [id for id, _ in self.store.values()]
        self.next_in, self.next_out, self.store, self.is_fresh = 1, 1, {}, self.asks_for_reset

    def drop(self) -> None:
        """What the venue has sent since the last step is lost."""
        if self.peer is not None:
            self.peer.close()
        self.peer, self.is_logged_on, self.early, self.has_asked = None, False, {}, False

    def step(self) -> None:
        """Connect if need be, and handle all that has come."""
        if self.peer is None:
            self.peer = FoldedPeer(self.fold, self.translator)
            self.next_out = 1 if self.is_fresh else self.next_out
            self._send("A", "98=0|108=0|" + "141=Y|" * self.is_fresh)
        while self.peer and not self.peer.is_quiet():
            self._receive(self.peer.receive())
        if self.peer and self.peer.conversation.is_over:
            self.drop()

    def _send(self, type, body="") -> None:
        self.next_out += 1
        self.peer.send(type, body, self.next_out - 1)

    def _receive(self, message) -> None:
        type, number = message[35], int(message[34])
        if type == "5":
            self._send("5")
            self.next_in += 1
            return self.drop()
        if number < self.next_in and message.get(43) != "Y":
            self._send("5", "58=MsgSeqNum too low|")
            return self.drop()
        if type == "A":
            self.is_logged_on, self.is_fresh = True, False
        elif type == "2":
            self._resend(int(message[7]))
        self.early[number] = message
        while (message := self.early.pop(self.next_in, None)) is not None:
            self.has_asked = False
            self._take(message)
        if number > self.next_in and not self.has_asked:
            self.has_asked = True
            self._send("2", f"7={self.next_in}|16=0|")

    def _take(self, message) -> None:
        self.next_in = int(message[36]) if message[35] == "4" else self.next_in + 1
        if message[35] == "1":
            self._send("0", f"112={message[112]}|")
        elif message[35] == "j":
            self.rejects.append(message[379])
        elif message[35] == "8":
            if message[11] in self.reports and message.get(97) != "Y":
                self.unmarked_repeats.append(message[11])
            self.reports.append(message[11])

    def _resend(self, first) -> None:
        for number in range(first, self.next_out):
            if number in self.store:
                id, first_sent = self.store[number]
                self.peer.send("D", f"43=Y|122={first_sent}|11={id}|", number)
            else:
                self.peer.send("4", f"43=Y|123=Y|36={number + 1}|", number)
