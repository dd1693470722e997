"""Whom a web server reports as connected."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from leftfold.runtime.web.pages.presence import Presence, owner_of

READER, TESTATOR, GONE = (owner_of(name, b"") for name in (b"reader", b"testator", b"gone"))


@pytest.mark.parametrize(("has_wills", "expected"), [(False, TESTATOR), (True, READER + TESTATOR)])
def test_who_sets_a_will_is_reported_before_the_cluster_confirms_it(has_wills, expected):
    async def first_report():
        reports = asyncio.Queue()
        calls = SimpleNamespace(frame_bytes_max=1024, system_command=reports.put)
        presence = Presence(calls, grace_s=0.003)
        for owner in (READER, TESTATOR, GONE):
            presence.connect(owner)
        presence.expect_will(TESTATOR)
        presence.expect_will(GONE)
        presence.disconnect(GONE)
        presence.cluster_has_wills(has_wills)
        reporting = asyncio.create_task(presence.report_connected())
        try:
            return await asyncio.wait_for(reports.get(), 30)
        finally:
            reporting.cancel()

    assert asyncio.run(first_report()).owners == expected


def test_pages_are_told_to_enter_again_after_a_pause_that_outlasted_their_wills(monkeypatch):
    async def lapses_by_report():
        lapses, counts = [], asyncio.Queue()
        calls = SimpleNamespace(
            frame_bytes_max=1024, system_command=lambda _: counts.put(len(lapses))
        )
        presence = Presence(calls, grace_s=0.003, on_lapse=lambda: lapses.append(True))
        presence.connect(TESTATOR)
        presence.expect_will(TESTATOR)
        reporting = asyncio.create_task(presence.report_connected())
        try:
            monkeypatch.setattr(time, "time", lambda: 0.0)
            before = [await counts.get() for _ in range(3)]
            monkeypatch.setattr(time, "time", lambda: 3_600.0)
            return before, [await counts.get() for _ in range(5)][-2:]
        finally:
            reporting.cancel()

    assert asyncio.run(lapses_by_report()) == ([0, 0, 0], [1, 1])


@pytest.mark.parametrize(("has_reconnected", "expected"), [(False, [True]), (True, [])])
def test_pages_enter_again_once_after_the_leader_was_paused(monkeypatch, has_reconnected, expected):
    async def run():
        async def report(_):
            reports.put_nowait(None)
            await is_running.wait()

        reports, is_running = asyncio.Queue(), asyncio.Event()
        calls = SimpleNamespace(frame_bytes_max=1024, system_command=report)
        presence = Presence(calls, grace_s=0.003, on_lapse=lambda: lapses.append(True))
        presence.connect(TESTATOR)
        presence.expect_will(TESTATOR)
        reporting = asyncio.create_task(presence.report_connected())
        is_running.set()
        for _ in range(3):
            await reports.get()
        is_running.clear()
        for _ in range(10):  # This machine goes on reporting in time.
            await reports.get()
            clock.now_s += 0.0005
        if has_reconnected:
            presence.all_enter_again()
        is_running.set()
        for _ in range(5):
            await reports.get()
        reporting.cancel()

    clock, lapses = SimpleNamespace(now_s=0.0), []
    monkeypatch.setattr(time, "time", lambda: clock.now_s)
    asyncio.run(run())

    assert lapses == expected
