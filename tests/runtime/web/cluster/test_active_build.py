"""A web server takes the ids of named methods from its cluster."""

import asyncio
import json
from typing import Any

import pytest
from tips import app

from leftfold import Folded
from leftfold.runtime.web.cluster.active_build import ActiveBuild
from leftfold.runtime.web.messages.exposure import Exposure


class Calls:
    frame_bytes_max = 1024

    def __init__(self, fold: Folded) -> None:
        self.fold = fold

    async def system_query(self, request: Any) -> tuple[int, Any]:
        return 1, self.fold.ask_system(request)


@pytest.mark.campaign
def test_the_schema_has_the_ids_that_this_log_has_assigned() -> None:
    fold = Folded(app)
    fold.machine.state.ids["Jar.tip"] = 40_000

    loaded = asyncio.run(ActiveBuild(app, "tips:app", Calls(fold)).load())

    assert json.loads(Exposure(loaded).schema)["messages"]["40000"]["name"] == "tip"
