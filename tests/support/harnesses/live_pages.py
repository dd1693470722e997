"""The web server's live queries on a `Folded`, with pages that record every delivery."""

from leftfold.actors.message import message_version
from leftfold.actors.protocol.slot_layout import COMMAND, SlotType
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.web_requests import ReadChanges
from leftfold.runtime.client.refusals import ANSWERS_UNREAD
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.cluster.cluster_calls import system_reply
from leftfold.runtime.web.live.live_queries import INTERVAL_S, LiveQueries, Request

SESSION = b"w" * 16


class LivePages:
    def __init__(self, fold):
        self.fold = fold
        self.live = LiveQueries(SESSION, self._send, self._deliver, 10_000, frame_bytes_max=60_000)
        self.now_s = 0.0
        self.sent = []
        self.requests = {}
        """By page and number."""
        self.shown = {}
        """By page and number: the status and the body of the last answer."""
        self.deliveries = []
        """Of (page, index, all that the page showed then)."""

    def _send(self, data):
        while data:
            length = int.from_bytes(data[:4], "little")
            self.sent.append(data[:length])
            data = data[length:]

    def _deliver(self, page, outcomes, index):
        for number, outcome in outcomes.items():
            self.shown[page, number] = outcome.status, outcome.body
        self.deliveries.append((page, index, {n: a for n, a in self.shown.items() if n[0] == page}))
        return True

    def answer_frame(self, frame):
        machine = self.fold.machine
        slot = machine.query(frame, machine.state.index)
        return slot[: int.from_bytes(slot[:4], "little")]

    def _answer(self, frame):
        return frames.decode(self.answer_frame(frame))

    def watch(self, page, key, query, caller=""):
        """Returns the name under which `shown` has its answer."""
        app = self.fold.app
        id, body = app.encode(query)
        encoded = app.queries[id].actor.encode_key(key)
        name = page, len(self.requests)
        self.requests[name] = Request(id, app.versions.get(id, 0), encoded, body, caller)
        assert self.live.watch(*name, self.requests[name])
        return name

    def poll(self):
        body = encode_body(ReadChanges(self.live.results.index))
        answer = self._answer(frames.query(0, SESSION, 1, b"", body, message_version(ReadChanges)))
        self.live.changed(answer.index, system_reply(ReadChanges, answer))
        self.live.share_results(self.live.take_joining())

    def start_rounds(self):
        self.now_s += 2 * INTERVAL_S
        self.live.run_due(self.now_s)

    def answer(self, count=None):
        """Answer the oldest runs, or all. Returns how many."""
        due = self.sent[:count]
        del self.sent[:count]
        received = [(SlotType.ANSWER, self.answer_frame(frame)) for frame in due]
        for _, frame in self.live.take_unchanged(received, self.now_s):
            self.live.take(frames.decode(frame), self.now_s)
        return len(due)

    def refuse(self):
        """Refuse all runs, as the gateway does while its queue of large answers is full."""
        for frame in self.sent:
            number = COMMAND.unpack_from(frame)[4]
            refusal = frames.Refused(ANSWERS_UNREAD, SlotType.QUERY, SESSION, number, "")
            self.live.take(refusal, self.now_s)
        self.sent.clear()

    def settle(self):
        """Bring all pages up to date. Returns the number of runs that it took."""
        runs = self.answer()
        self.poll()
        while self.live.has_stale:
            self.start_rounds()
            runs += self.answer()
        return runs

    def truth(self):
        """What each page would get from a plain query now."""
        answers = {}
        for name, (id, version, key, body, caller) in self.requests.items():
            answer = self._answer(frames.query(id, SESSION, 1, key, body, version, caller.encode()))
            answers[name] = answer.status, answer.body
        return answers
