"""How a command's outputs are summarized where two builds are compared."""

import pytest

from leftfold.tools.history.answer_difference import outputs_text

VALUE = {"status": "OK", "value": 5}
REPLY = {"status": "OK", "reply": "Balance", "fields": {"cents": 5}}
EVENT = {"event": "Sold", "fields": {"seat": 7}}


@pytest.mark.parametrize(
    ("outputs", "text"),
    [
        ([], "nothing"),
        ([VALUE], "5"),
        ([EVENT, VALUE], "event Sold(seat=7); reply 5"),
        ([EVENT, REPLY], "event Sold(seat=7); reply Balance(cents=5)"),
    ],
)
def test_a_reply_has_a_label_only_beside_other_outputs(outputs, text):
    assert outputs_text(outputs) == text
