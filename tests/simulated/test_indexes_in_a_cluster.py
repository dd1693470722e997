"""A replica that rebuilds its indexes from a snapshot finds what the others find."""

from contextlib import nullcontext
from random import Random

import pytest
from simulated_cluster import Cluster, build_of

from leftfold import Rejected

TAGS = ["a", "ab", "b", "é"]
BLOG = """
from leftfold import Actor, App, Index, Rejected, command, index

class Post(Actor[tuple[str, int]], indexes=[Index("tags", "title")]):
    tags: tuple[str, ...] = ()
    words: frozenset[str] = index(frozenset())
    title: str = index("", ordered=True)
    found: list[list[int]] = []

    @command
    def edit(self, tags: list[str], wanted: str, is_kept: bool) -> list[list[int]]:
        self.tags, self.words, self.title = tuple(tags), frozenset(tags), "".join(tags)
        # The results become state, which the simulator compares between the replicas.
        self.found = [
            [post.key[1] for post in Post.find(order_by="title", **{condition: wanted})]
            for condition in ("tags__contains", "words__contains", "title__startswith")
        ]
        if not is_kept:
            raise Rejected("on purpose")
        return self.found

app = App(actors=[Post], strict_releases=True)
"""


def scanned(posts, wanted):
    titles = sorted(("".join(tags), number) for number, tags in posts.items())
    tagged = [number for _, number in titles if wanted in posts[number]]
    return [tagged, tagged, [number for title, number in titles if title.startswith(wanted)]]


@pytest.mark.campaign
def test_lookups_agree_through_a_restore_a_release_and_its_rollback():
    rng, build, posts = Random(0), build_of(BLOG), {}

    def edit_some():
        for _ in range(20):
            number, wanted = rng.randrange(12), rng.choice(TAGS)
            tags, is_kept = rng.choices(TAGS, k=rng.randrange(4)), rng.random() < 0.7
            with nullcontext() if is_kept else pytest.raises(Rejected):
                found = cluster.ask(("ann", number), build.Post.edit(tags, wanted, is_kept))
                posts[number] = tags
                assert found == scanned(posts, wanted)
        cluster.converge()

    def edit_around_a_restore():
        edit_some()
        restored = cluster.followers()[0]
        cluster.snapshot(restored)
        edit_some()
        restored.cut_power()
        restored.start()
        cluster.converge()
        cluster.transfer(restored)
        edit_some()

    with Cluster(build) as cluster:
        edit_around_a_restore()
        cluster.upgrade(BLOG.replace('Index("tags"', 'Index("words"'))
        edit_around_a_restore()
        cluster.control(cluster.leader(), "upgrade", operation="back")
        edit_around_a_restore()
