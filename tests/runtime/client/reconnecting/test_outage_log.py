"""A subscriber that no replica serves is told why, although its client keeps trying."""

from leftfold.runtime.client.cluster_client import ClusterClient, Link
from leftfold.runtime.client.reconnecting.failover import TryNext
from leftfold.runtime.client.reconnecting.outage_log import OutageLog
from leftfold.runtime.client.refusals import NOT_READY
from leftfold.runtime.protocol import client_frames as frames


def test_a_long_outage_is_logged_once_a_minute_and_its_end_once(caplog):
    log = OutageLog()
    for now_s in range(29):
        log.note(now_s, 30, lambda: "a failover")
    log.end()
    assert caplog.messages == []

    for now_s in range(100, 200):
        log.note(now_s, 30, lambda: "the token is wrong")
    log.end()
    log.end()
    assert [text.partition(" for ")[2] for text in caplog.messages[:2]] == [
        f"{seconds} s, still trying: the token is wrong" for seconds in (30, 90)
    ]
    assert caplog.messages[2:] == ["This client's subscriptions are served again."]


def test_refusals_and_lost_connections_count_but_only_for_a_subscriber(caplog):
    caller, refused, cut_off = (ClusterClient(deadline_s=0) for _ in range(3))
    for client in (refused, cut_off):
        client.session.subscribe(0, b"", None, lambda: None)
    refused._rejected(Link(), frames.Refused(NOT_READY, 6, refused.session_id, 1, ""))
    for client in (caller, cut_off):
        client._addresses.next(0)
        client._depart(TryNext("the token is wrong"), 0)

    first, second = caplog.messages
    assert first.endswith("the replica is not ready") and "the token is wrong" in second
