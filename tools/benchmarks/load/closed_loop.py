"""Closed-loop latency: each connection sends its next command once the previous one is answered.

One Python process runs all clients, so the results include its own time, equally for every server.
As with redis-benchmark, a stalled server is sent fewer commands, which hides the stall (coordinated
omission). open_loop.py sends at a fixed rate.
"""

import gc
import select
import time
from array import array
from collections.abc import Sequence

from ....runtime.errors import OperatorError
from ...metrics.percentile_curves import Curve
from .connection import STALLED_S
from .frames_load import FramesConnection, Replies
from .resp_load import RespConnection


def run_closed_loop(
    name: str, connections: Sequence[FramesConnection | RespConnection], replies: Replies
) -> tuple[Curve, float]:
    """Send all loaded commands, one at a time on each connection; return the latencies, and
    commands per second.
    """
    poller = select.epoll()
    by_fd = {connection.link.fileno(): connection for connection in connections}
    sent_ns = [0] * len(connections)
    took_ns: array[int] = array("q")
    gc.collect()
    gc.disable()
    try:
        for connection in connections:
            connection.link.setblocking(False)
            poller.register(connection.link, select.EPOLLIN)
        began_ns = time.perf_counter_ns()
        for connection in connections:
            sent_ns[connection.index] = time.perf_counter_ns()
            _send(connection, 1)
        unfinished = len(connections)
        while unfinished:
            ready = poller.poll(STALLED_S)
            if not ready:
                raise OperatorError(f"No reply for {STALLED_S:.0f} s.")
            for fd, _ in ready:
                connection = by_fd[fd]
                before = replies.highest[connection.index]
                connection.receive(replies)
                now_ns = time.perf_counter_ns()
                replied = replies.highest[connection.index]
                if replied == before:
                    continue
                took_ns.append(now_ns - sent_ns[connection.index])
                if replied < connection.count:
                    sent_ns[connection.index] = now_ns
                    _send(connection, replied + 1)
                else:
                    unfinished -= 1
        elapsed_s = (time.perf_counter_ns() - began_ns) / 1e9
    finally:
        gc.enable()
        poller.close()
    if replies.tally.failures or replies.tally.refused:
        raise OperatorError(
            f"{replies.tally.failures} failed, {replies.tally.refused} were refused."
        )
    return Curve(name, sorted(took_ns)), len(took_ns) / elapsed_s


def _send(connection: FramesConnection | RespConnection, number: int) -> None:
    # A single command never fills the buffer of a socket with nothing in flight.
    if not connection.send_upto(number):
        raise OperatorError("The socket did not accept a single command.")
