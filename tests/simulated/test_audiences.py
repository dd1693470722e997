"""Each subscriber gets only the events that are meant for its caller, from whichever replica."""

import pytest
from samples.audiences import COMMANDS, VISIBLE
from simulated_cluster import Cluster
from whispers import Said


@pytest.mark.campaign
def test_events_keep_their_audience_across_a_failover() -> None:
    def watch(caller: str) -> list[str]:
        """A list to which a new subscriber adds each text."""

        async def read() -> None:
            async with cluster.client(caller=caller) as client:
                async for event in client.subscribe(message=Said):
                    texts.append(event.message.text)

        texts: list[str] = []
        cluster.spawn(read())
        return texts

    with Cluster("whispers:app") as cluster:
        speaker = cluster.open_client(caller="speaker")
        seen = {caller: watch(caller) for caller in VISIBLE}
        cluster.complete(speaker.ask_many(COMMANDS))
        cluster.run(0.5)
        assert seen == VISIBLE

        cluster.leader().kill()
        cluster.complete(speaker.ask_many(COMMANDS))

        history = {caller: watch(caller) for caller in VISIBLE}
        cluster.run(2)
        assert seen == history == {caller: 2 * texts for caller, texts in VISIBLE.items()}
