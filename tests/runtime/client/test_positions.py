"""Positions that know their cluster, and how far the logs of two clusters are the same."""

import json
import pickle

import pytest

from leftfold import ClusterPosition, RequestFailed
from leftfold.runtime.client.positions import position_in
from leftfold.runtime.protocol.restore_point import last_shared_index, restored_cluster_id

ORIGIN = bytes(range(16))


def test_a_position_is_still_a_tuple():
    position = position_in(ORIGIN, (7, 0, 1))
    assert position == (7, 0, 1) < position_in(ORIGIN, (7, 0, 2))
    assert (str(position), json.dumps(position)) == ("(7, 0, 1)", "[7, 0, 1]")
    parsed = ClusterPosition.parse(f"{position.text}\n")
    assert (parsed, parsed.cluster_id) == (position, ORIGIN)


def test_the_position_of_an_error_is_saved_as_a_plain_tuple():
    position = RequestFailed("no", 7, 0).position
    saved = pickle.loads(pickle.dumps(position))
    assert (type(saved), saved, hash(saved)) == (tuple, position, hash(position))


@pytest.mark.parametrize("text", ["", "7.0.1", "abcd:7.0.1", f"{ORIGIN.hex()}:7.0.{1 << 32}"])
def test_other_text_is_refused(text):
    with pytest.raises(ValueError, match="is not the `text` of a position"):
        ClusterPosition.parse(text)


def test_logs_are_the_same_up_to_the_restore_that_separates_them():
    child, sibling = restored_cluster_id(ORIGIN, 100), restored_cluster_id(ORIGIN, 200)
    grandchild = restored_cluster_id(child, 150)
    for one, other, shared in [
        (child, ORIGIN, 100),
        (child, ORIGIN[:4], 100),
        (child, sibling, 100),
        (grandchild, child, 150),
        (grandchild, ORIGIN, 0),
        (child, bytes(16), 0),
    ]:
        assert last_shared_index(one, other) == last_shared_index(other, one) == shared
