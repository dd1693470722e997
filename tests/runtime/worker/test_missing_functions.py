"""A worker keeps saying that it lacks a function, but only while no other worker has it."""

import asyncio

from apps import charging
from apps.unheard import Text, User, app
from services.external_services import FoldedCluster, until

from leftfold.runtime.worker import missing_functions
from leftfold.runtime.worker.process import Worker


def test_it_repeats_the_warning_for_a_queue_that_does_not_move(monkeypatch):
    class Busy(FoldedCluster):
        async def query(self, request):
            """Another worker takes the charges."""
            self.fold.finish(self.fold.effects[-1], None)
            ann.charge()
            return await super().query(request)

    async def main():
        task = asyncio.create_task(missing_functions.warn_of_missing_functions(worker))
        await until(lambda: len(cluster.logged) >= 3, task)

    monkeypatch.setattr(missing_functions, "CHECK_S", 0.001)
    cluster = Busy(app)
    ann = cluster.fold.at(User, "ann")
    for start in ann.mail, ann.text, ann.charge:
        start()
    worker = Worker(app, {app.id_of(Text): print}, cluster, 1)
    asyncio.run(main())

    assert all(line.startswith("No worker takes Mail (1 pending)") for line in cluster.logged)


def test_a_worker_whose_code_lacks_the_class_asks_for_a_restart(monkeypatch):
    async def main():
        task = asyncio.create_task(missing_functions.warn_of_missing_functions(worker))
        await until(lambda: cluster.logged, task)

    monkeypatch.setattr(missing_functions, "CHECK_S", 0.001)
    cluster = FoldedCluster(app)
    cluster.fold.at(User, "ann").mail()
    worker = Worker(charging.app, {}, cluster, 1)
    asyncio.run(main())

    assert cluster.logged[0].endswith("lacks that class: restart the workers with the active code.")
