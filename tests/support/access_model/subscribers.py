"""A back end that subscribes at the replica for one user, with the frames of a Python client."""

import asyncio

import msgspec

from leftfold.runtime.protocol import client_frames as frames

from .judge import Subscription


class Subscriber(asyncio.Protocol):
    """It reads the history and all that follows, until its connection ends."""

    def __init__(self, stage, caller, room):
        self._judge = stage.judge
        self._actor_type = stage.ids[room.cls]
        self._session = stage.rng.randbytes(16)
        self._decoder = frames.Decoder()
        self.is_closed = False
        self.subscription = Subscription(caller, room, True, stage.judge.now_s, is_direct=True)
        host, port = stage.cluster[1].address.split(":")
        stage.cluster.complete(stage.cluster.loop.create_connection(lambda: self, host, port))

    def connection_made(self, transport):
        self._transport = transport
        subscription = self.subscription
        subscription.send(self._judge.now_s)
        key = (subscription.room.key or "").encode()
        wanted = self._session, 1, frames.BEFORE_ALL, self._actor_type, key
        transport.write(frames.hello())
        transport.write(frames.subscribe(*wanted, caller=subscription.caller.encode()))

    def data_received(self, data):
        for frame in self._decoder.receive(data):
            match frame:
                case frames.EventFrame():
                    text = msgspec.msgpack.decode(frame.body)["text"]
                    self._judge.received(self.subscription, text)
                case frames.Subscribed(partial=False):
                    self._judge.subscribed(self.subscription, is_accepted=True)
                case frames.Subscribed() | frames.Lost() | frames.Refused():
                    self.close()  # A client would subscribe again, or raise EventsLost.

    def connection_lost(self, error):
        self.is_closed = True

    def close(self):
        self._transport.close()

    def awaited(self):
        return () if self.is_closed else self._judge.awaited_by(self.subscription)
