"""An app that uses what release b84313b added: jobs, corrections and dropped timers."""

from datetime import timedelta

from leftfold import Actor, App, Effect, Rejected, command, effect, query, timer


@effect
class Collect(Effect[None]):
    tree: int


class Tree(Actor[int]):
    variety: str = ""
    is_labeled: bool = False
    harvests: tuple[str, ...] = ()
    collection_key: str = ""

    @command
    def plant(self, variety: str) -> None:
        self.variety = variety
        self.context.set_timer(Tree.label(), after=timedelta(milliseconds=1))

    @timer
    def label(self) -> None:
        if not self.variety:
            raise Rejected("its variety is unknown")
        self.is_labeled = True

    @command(internal=True)
    def harvest(self, season: str, apples: int) -> None:
        if self.key % 50 == 1:
            raise Rejected("it is too young")
        if not self.variety:
            raise ValueError("there is no crate for it")
        for _ in range(apples):  # A large harvest takes time, so its job can be stopped halfway.
            pass
        self.harvests += (season,)
        if self.key % 100 == 99:
            self.collection_key = str(self.context.start(Collect(self.key)))


class Farm(Actor[str]):
    reports: tuple[tuple[str, int, int, int], ...] = ()

    @command
    def harvest(self, season: str, apples: int) -> int:
        return self.context.for_each(Tree.harvest(season, apples), then=Farm.report(season))

    @timer
    def report(self, season: str) -> None:
        job = self.context.job
        self.reports += ((season, job.done, job.rejected, job.failed),)

    @query
    def reported(self) -> tuple[tuple[str, int, int, int], ...]:
        return self.reports


@query
def harvests() -> dict[int, tuple[str, ...]]:
    return {tree.key: tree.harvests for tree in Tree.all()}


@query
def unlabeled() -> dict[int, str]:
    return {tree.key: tree.variety for tree in Tree.all() if not tree.is_labeled}


@query
def collection_keys() -> list[str]:
    return [tree.collection_key for tree in Tree.all() if tree.collection_key]


app = App(actors=[Tree, Farm])
