"""The clients work in Django, FastAPI, gunicorn, gevent, eventlet, Celery, anyio and pytest-asyncio.

These are not development dependencies. Install them with `pip install --group frameworks`.
"""

import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPConnection
from importlib.util import find_spec
from pathlib import Path

import pytest
from paths import ROOT
from processes.replica import replica, wait_until

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not find_spec("celery"), reason="pip install --group frameworks"),
]

PAYMENTS = range(1, 201)
SOURCES = {
    "paying": """
from leftfold import BlockingClient
from leftfold.actors.ledger import Deposit
client = BlockingClient.connect("127.0.0.1:7700").__enter__()
client.ask("bank", Deposit("before the fork", 1))
def pay(cents):
    return client.ask("bank", Deposit(str(cents), cents)).cents
def service(request, start):
    start("200 OK", [])
    return [b"%d" % pay(int(request["QUERY_STRING"].removeprefix("cents=")))]
""",
    "in_django": """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
import paying
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"], SECRET_KEY="test")
urlpatterns = [path("accounts/<int:cents>/payments", lambda _, cents: HttpResponse(paying.pay(cents)))]
service = get_wsgi_application()
""",
    "in_anyio": """
import anyio, pytest
from leftfold import Client, ClientClosed, outcomes_of
from leftfold.actors.ledger import Deposit
async def main():
    async with Client.connect("127.0.0.1:7700") as client:
        with pytest.raises(TimeoutError) as raised, anyio.fail_after(0):
            await client.ask("bank", Deposit("ann", 5))
        (outcome,) = outcomes_of(raised.value)
        reply = await client.resolve(outcome) if isinstance(outcome, Exception) else outcome
        assert reply.cents == 5
    with anyio.CancelScope() as scope:
        async with Client.connect("127.0.0.1:7700") as client:
            events = client.subscribe(after=None)
            scope.cancel()
            await anyio.sleep_forever()
    with pytest.raises(ClientClosed):
        await anext(events)
anyio.run(main)
""",
    "tasks": """
from pathlib import Path
import celery, paying
app = celery.Celery(broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue"}
app.conf.worker_prefetch_multiplier = 0
@app.task
def pay(cents):
    Path(f"{cents}-{paying.pay(cents)}.paid").touch()
""",
    "test_paying": """
import pytest, pytest_asyncio
from leftfold import Client
from leftfold.actors.ledger import Deposit
@pytest_asyncio.fixture
async def client():
    async with Client.connect("127.0.0.1:7700") as client:
        yield client
@pytest.mark.asyncio
@pytest.mark.parametrize("cents", [1, 2, 3])
async def test_pay(client, cents):
    assert (await client.ask("bank", Deposit(str(cents), cents))).cents == cents
""",
}


@pytest.fixture(autouse=True)
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Start a ledger and write its clients to the current directory. `service` comes from the
    docs."""
    page = (ROOT / "docs/guides/clients.md").read_text()
    service = page.partition("# service.py\n")[2].partition("```")[0]
    ledger = page.partition("# ledger.py\n")[2].partition("app = ")[0]
    both = "from leftfold.actors.ledger import Ledger\napp = App(actors=[Account, Ledger])\n"
    (tmp_path / "ledger.py").write_text(ledger + both)
    with replica(tmp_path / "data", "ledger:app", app_directory=str(tmp_path)) as served:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("HOME", str(tmp_path))
        for name, source in (SOURCES | {"service": service}).items():
            Path(f"{name}.py").write_text(source.replace(":7700", f":{served.port}"))
        yield


@contextmanager
def running(command: str, *descriptors: int) -> Iterator[None]:
    with subprocess.Popen([sys.executable, "-m", *command.split()], pass_fds=descriptors) as child:
        try:
            yield
        finally:
            child.terminate()


@pytest.mark.parametrize(
    "command",
    [
        "gunicorn paying:service --preload --workers 3 --threads 4 --bind fd://{}",
        "gunicorn paying:service --workers 2 -k gevent --bind fd://{}",
        "gunicorn paying:service --preload --workers 2 -k gevent --bind fd://{}",
        "gunicorn in_django:service --preload --workers 2 --threads 4 --bind fd://{}",
        "gunicorn service:service --workers 2 -k uvicorn.workers.UvicornWorker --bind fd://{}",
        "uvicorn service:service --loop uvloop --fd {}",
    ],
)
def test_each_web_request_gets_its_own_answer(command: str) -> None:
    def pay(cents: int) -> int:
        connection = HTTPConnection(*listening.getsockname(), timeout=60)
        try:
            connection.request("POST", f"/accounts/{cents}/payments?cents={cents}")
            return int(connection.getresponse().read())
        finally:
            connection.close()

    with (
        socket.create_server(("127.0.0.1", 0)) as listening,
        running(command.format(listening.fileno()), listening.fileno()),
        ThreadPoolExecutor(12) as pool,
    ):
        assert [*pool.map(pay, PAYMENTS)] == [*PAYMENTS]


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "eventlet"])
def test_each_celery_task_gets_its_own_answer(pool: str, tmp_path: Path) -> None:
    Path("queue").mkdir()
    send = f"import tasks\nfor cents in {PAYMENTS}: tasks.pay.delay(cents)"
    subprocess.run([sys.executable, "-c", send], check=True)
    with running(f"celery -A tasks worker --concurrency 3 --pool {pool}"):
        wait_until(lambda: len([*tmp_path.glob("*.paid")]) == len(PAYMENTS), "all are paid")
    assert {path.stem for path in tmp_path.glob("*.paid")} == {f"{n}-{n}" for n in PAYMENTS}


def test_a_cancel_scope_of_anyio_loses_no_outcome_and_closes_the_client() -> None:
    subprocess.run([sys.executable, "in_anyio.py"], check=True, timeout=60)


def test_pytest_asyncio_gives_each_test_a_client() -> None:
    subprocess.run([sys.executable, "-m", "pytest", "-q", "test_paying.py"], check=True)
