"""Whom a web server reports as connected."""

import asyncio
from types import SimpleNamespace

import pytest

from leftfold.runtime.web.presence import Presence, owner_of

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
