"""Popular Redis packages work unchanged: redis-py's locks and pipelines, django-redis and limits.
With three replicas they follow a new leader through Sentinel, and no acknowledged write is lost."""

import math
import threading
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis
from limits import RateLimitItemPerHour, storage, strategies
from processes.cluster import Cluster, cluster
from processes.replica import replica
from redis.sentinel import Sentinel

pytestmark = pytest.mark.needs("lupa")

CACHE = "leftfold.actors.cache:app"
MASTER = "mymaster"


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Generator[int]:
    """The Redis port of a single replica."""
    directory: Path = tmp_path_factory.mktemp("packages") / "replica"
    with replica(directory, CACHE, resp_port=0) as running:
        yield running.wait_for("ready")["resp_port"]


@pytest.fixture(autouse=True)
def connections_are_closed(monkeypatch: pytest.MonkeyPatch) -> Generator[None]:
    """The packages keep pools of their own, and leave their sockets to the garbage collector."""
    opened: list[redis.Connection] = []
    create = redis.Connection.__init__

    def recording_init(connection: redis.Connection, *args: Any, **kwargs: Any) -> None:
        create(connection, *args, **kwargs)
        opened.append(connection)

    monkeypatch.setattr(redis.Connection, "__init__", recording_init)
    yield
    for connection in opened:
        connection.disconnect()


@contextmanager
def django_cache(location: str, **options: Any) -> Generator[Any]:
    """Django's cache, configured to use django-redis."""
    import django
    from django.conf import settings

    backend = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": location, "OPTIONS": options}
    if not settings.configured:
        settings.configure(SECRET_KEY="test", USE_TZ=True, CACHES={"default": {}})
        django.setup()
    settings.CACHES = {"default": backend}
    settings.DJANGO_REDIS_CONNECTION_FACTORY = options.pop(
        "CONNECTION_FACTORY", "django_redis.pool.ConnectionFactory"
    )
    from django.core.cache import CacheHandler

    handler = CacheHandler(settings.CACHES)
    yield handler["default"]
    handler.close_all()


def in_threads(count: int, work: Callable[[], object]) -> None:
    """Run `work` in `count` threads, and fail if any of them fails."""
    failures: list[BaseException] = []

    def attempt() -> None:
        try:
            work()
        except BaseException as error:  # noqa: BLE001 - it is raised below
            failures.append(error)

    threads = [threading.Thread(target=attempt) for _ in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failures:
        raise failures[0]


@pytest.mark.long
def test_locks_and_pipelines_of_redis_py(port: int) -> None:
    client: Any = redis.Redis(port=port, db=1, decode_responses=True)

    def add_ten() -> None:
        for _ in range(10):
            with client.lock("job", timeout=30, blocking_timeout=30, sleep=0.001):
                client.set("count", int(client.get("count") or 0) + 1)

    in_threads(4, add_ten)
    assert client.get("count") == "40" and not client.lock("job").locked()
    lock = client.lock("job", timeout=10)
    assert lock.acquire() and lock.extend(10) and lock.reacquire() and 0 < client.ttl("job") <= 20
    lock.release()

    def add_in_transactions() -> None:
        def add(pipeline: Any) -> None:
            before = int(pipeline.get("watched") or 0)
            pipeline.multi()
            pipeline.set("watched", before + 1)

        for _ in range(10):
            client.transaction(add, "watched")

    in_threads(4, add_in_transactions)
    assert client.get("watched") == "40"
    client.close()


@pytest.mark.long
def test_django_redis(port: int) -> None:
    with django_cache(f"redis://default:any@127.0.0.1:{port}/2") as cache:
        cache.set("hits", 0, timeout=None)
        in_threads(4, lambda: [cache.incr("hits") for _ in range(25)])
        assert cache.get("hits") == 100
        assert cache.add("once", 1) and not cache.add("once", 2)
        cache.set_many({f"page:{n}": "x" * 100_000 for n in range(5)}, timeout=100)
        assert len(cache.get_many([f"page:{n}" for n in range(5)])["page:3"]) == 100_000
        assert 0 < cache.ttl("page:1") <= 100 and cache.delete_pattern("page:*") == 5
        assert cache.touch("hits", 50) and cache.ttl("hits") <= 50 and not cache.get("page:1")
        with cache.lock("report", timeout=10):
            assert cache.keys("report") == ["report"]
        cache.clear()
        assert cache.get("hits") is None


@pytest.mark.campaign
@pytest.mark.parametrize("strategy", ["FixedWindow", "SlidingWindowCounter"])
def test_limits(port: int, strategy: str) -> None:
    store = storage.storage_from_string(f"redis://127.0.0.1:{port}/3")
    limiter = getattr(strategies, f"{strategy}RateLimiter")(store)
    item = RateLimitItemPerHour(30)
    granted: list[bool] = []
    in_threads(4, lambda: granted.extend(limiter.hit(item, strategy) for _ in range(20)))

    assert granted.count(True) == 30 and not limiter.test(item, strategy)
    assert limiter.get_window_stats(item, strategy).remaining == 0


class Workload:
    """Repeats a step while leaders are killed. After a lost connection it is unknown whether the
    last step was applied. It pauses once it has completed `done_max` steps."""

    def __init__(self, step: Callable[[], object]) -> None:
        self.step = step
        self.done = self.unknown = 0
        self.done_max = math.inf
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self) -> None:
        while not self.stopping.wait(0.005):
            if self.done >= self.done_max:
                continue
            try:
                self.step()
                self.done += 1
            except Exception as error:  # noqa: BLE001 - each package wraps redis-py's errors
                self.unknown += 1
                assert "OOM" not in str(error)
                time.sleep(0.01)

    def finish(self) -> None:
        self.stopping.set()
        self.thread.join()


def wait_for_more(work: list[Workload], steps: int) -> None:
    """Wait until each workload has completed this many more steps."""
    goals = [workload.done + steps for workload in work]
    deadline = time.monotonic() + 60
    while any(workload.done < goal for workload, goal in zip(work, goals, strict=True)):
        assert time.monotonic() < deadline, [(workload.done, workload.unknown) for workload in work]
        time.sleep(0.01)


def kill_leaders(
    members: Cluster, work: list[Workload], options: dict[int, dict[str, int]]
) -> None:
    """Kill and restart the leader, twice."""
    for _ in range(2):
        wait_for_more(work, 20)
        leader = members.leader()
        members.kill(leader)
        wait_for_more(work, 20)
        # The restarted replica runs every script in the log, and on a busy machine it is no faster
        # than the leader. It would never catch up with an endless load.
        for workload in work:
            workload.done_max = workload.done + 50
        members.start(leader, **options[leader])
        members.wait_ready(leader)
        for workload in work:
            workload.done_max = math.inf


@pytest.mark.long
def test_nothing_is_lost_while_leaders_are_killed(tmp_path: Path) -> None:
    with cluster(tmp_path, CACHE, resp_port=0) as members:
        ports = [member.wait_for("ready")["resp_port"] for member in members.replicas.values()]
        options = {
            id: {"resp_port": port} for id, port in zip(members.initial_members, ports, strict=True)
        }
        members.leader()
        addresses = [("127.0.0.1", port) for port in ports]
        sentinel = Sentinel(addresses, socket_timeout=5)
        client: Any = sentinel.master_for(MASTER, socket_timeout=5)
        hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
        store = storage.storage_from_string(f"redis+sentinel://{hosts}/{MASTER}", socket_timeout=5)
        limiter = strategies.FixedWindowRateLimiter(store)
        item = RateLimitItemPerHour(10**9)

        def add_under_lock() -> None:
            with client.lock("job", timeout=2, blocking_timeout=10, sleep=0.005):
                client.set("locked", int(client.get("locked") or 0) + 1)

        def add_in_a_pipeline() -> None:
            with client.pipeline() as pipeline:
                pipeline.incr("one").incr("two").execute()

        def hit() -> None:
            assert limiter.hit(item, "user")

        pages: list[str] = []

        def cache_a_page() -> None:
            name = f"page:{len(pages)}"
            cache.set(name, name * 100, timeout=None)
            pages.append(name)

        django = {
            "CLIENT_CLASS": "django_redis.client.SentinelClient",
            "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
            "SENTINELS": addresses,
            "CONNECTION_POOL_CLASS": "redis.sentinel.SentinelConnectionPool",
        }
        with django_cache(f"redis://{MASTER}/5", **django) as cache:
            cache.set("hits", 0, timeout=None)
            steps = (add_under_lock, add_in_a_pipeline, hit, lambda: cache.incr("hits"))
            work = [Workload(step) for step in (*steps, cache_a_page)]
            try:
                kill_leaders(members, work, options)
            finally:
                for workload in work:
                    workload.finish()
            assert cache.get_many(pages) == {name: name * 100 for name in pages}
            window = limiter.get_window_stats(item, "user")
            totals = [
                int(client.get("locked")),
                int(client.get("one")),
                10**9 - window.remaining,
                cache.get("hits"),
            ]
        assert client.get("one") == client.get("two")
        for workload, total in zip(work[:-1], totals, strict=True):
            assert workload.done <= total <= workload.done + workload.unknown
        client.close()
