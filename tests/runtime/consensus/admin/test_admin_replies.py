"""Every admin request is answered: answers wait while the ring is full, and are sent in order."""

import json

from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.consensus.admin.admin_replies import ANSWERS_WAITING_MAX, AdminReplies
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.shm import Consumer, Producer, format_ring, ring_bytes

SESSION = bytes(range(16))


def replies_and_ring() -> tuple[AdminReplies, Consumer]:
    memory = bytearray(ring_bytes(1024))
    format_ring(memory, 1024)
    return AdminReplies(Producer(memory)), Consumer(memory)


def received(ring: Consumer) -> list[frames.Frame]:
    run = ring.peek()
    slot_list = [bytes(slot) for _, _, slot in slots.slots_of(run)]
    ring.release(len(run))
    return frames.Decoder().receive(b"".join(slot_list))


def test_an_answer_is_json_and_a_refusal_is_its_reason() -> None:
    replies, ring = replies_and_ring()

    replies.answer(slots.Control(1, SESSION, 7, b""), 41, {"index": 41})
    replies.refuse(slots.Control(1, SESSION, 8, b""), 41, "One is being written.")

    assert replies.flush() == 2
    answer, refusal = received(ring)
    assert isinstance(answer, frames.Answer) and isinstance(refusal, frames.Answer)
    assert (answer.session, answer.request, answer.index) == (SESSION, 7, 41)
    assert (answer.status, json.loads(answer.body)) == (Status.OK, {"index": 41})
    assert (refusal.request, refusal.status) == (8, Status.REJECTED)
    assert refusal.body == b"One is being written."


def test_answers_that_do_not_fit_the_ring_are_sent_later_in_order() -> None:
    replies, ring = replies_and_ring()
    for request in range(ANSWERS_WAITING_MAX):
        replies.answer(slots.Control(4, SESSION, request, b""), 1, {"text": "x" * 40})
    assert not replies.room

    answers: list[frames.Frame] = []
    while replies.flush():
        answers += received(ring)

    assert [frame.request for frame in answers if isinstance(frame, frames.Answer)] == list(
        range(ANSWERS_WAITING_MAX)
    )
    assert replies.room
