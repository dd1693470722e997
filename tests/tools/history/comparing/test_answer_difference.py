"""How a command's outputs are summarized where two builds are compared."""

import pytest

from leftfold.tools.history.comparing.answer_difference import contrasted, outputs_text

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


def test_a_difference_that_the_summaries_leave_out_is_added():
    was, now = contrasted([EVENT | {"key": "ann"}, VALUE], [EVENT | {"key": "bob"}, VALUE])
    assert was == "event Sold(seat=7); reply 5 [key='ann']"
    assert now == "event Sold(seat=7); reply 5 [key='bob']"
    assert contrasted([VALUE], [VALUE | {"value": 6}]) == ("5", "6")
