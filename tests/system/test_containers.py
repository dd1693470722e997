"""The runbooks of docs/operations/containers.md work as written, under real engines and a counted load.

The engines run in a rig (tests/support/container_rig/). The tests of one platform share a deployment,
and each leaves it with three ready replicas of the first release.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from attrs import frozen
from built_wheels import WHEELS_TIMEOUT_S, built_wheels, shares_wheels
from container_rig.docker import add_compiler, download_wheels, start_docker
from container_rig.kubernetes import kill_node, start_kubernetes
from container_rig.load import Load
from container_rig.namespaces import Rig, eventually, running_rig
from documentation.manual import PAGE
from paths import ROOT

pytestmark = [pytest.mark.long, pytest.mark.timeout(WHEELS_TIMEOUT_S), shares_wheels]

PROJECT = ROOT / "tests/support/container_rig/project"
RELEASE, BROKEN_IMAGE = "A release and its rollback", "An image that does not start"
FIVE, RESTORE, OPERATOR = "Five replicas, and back", "A restore", "An operator's command"
OTHER_CASES = "Other cases of a restore"
WEB = "bank-web.default.svc:8000"
MISTAKE = "forgotten_name"
WITHOUT_CONTEXTS = """
services:
  dev: {build: {additional_contexts: !reset null}}
  web: {build: {additional_contexts: !reset null}}
"""
VOTE = """
import leftfold, lunch
with leftfold.BlockingClient.connect("127.0.0.1:7700") as client:
    client.at(lunch.Poll, "today", caller="ann").vote("soup")
"""


def runbook(section: str, heading: str = "", block: int = 0) -> list[str]:
    """The commands of one block of the page."""
    text = PAGE["containers"].read_text().partition(f"\n## {section}\n")[2]
    if heading:
        text = text.partition(f"\n### {heading}\n")[2]
    return re.findall(r"```sh\n(.*?)```", text, re.DOTALL)[block].splitlines()


@frozen
class Site:
    """A deployment, whose folder is the current directory."""

    platform: str
    rig: Rig
    load: Load

    def follow(self, heading: str, block: int = 0) -> str:
        return "".join(map(self.rig.shell, runbook(self.platform, heading, block)))

    def wait_for_voters(self, count: int) -> None:
        (members,) = runbook(self.platform, OPERATOR)

        def are_all_there() -> bool:
            result = self.rig.run(f"{members} --json")
            listed = [] if result.returncode else json.loads(result.stdout)["members"]
            return [(each["kind"], each["heard"]) for each in listed] == [("voter", True)] * count

        eventually(are_all_there, f"the cluster has {count} voters")

    def wait_for_certificate(self, address: str, host: str) -> None:
        show = f"openssl s_client -connect {address}:7700"
        self.rig.wait_for(show, Path(f"certificates/{host}.pem").read_text())


def write_release(value: object) -> None:
    source = (PROJECT / "bank.py").read_text()
    Path("../bank.py").write_text(source.replace("RELEASE = 1", f"RELEASE = {value}"))


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("clone")
    subprocess.run(["git", "clone", "--quiet", ROOT, directory], check=True)
    return directory


@pytest.fixture(scope="class")
def rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    with running_rig(tmp_path_factory.mktemp("rig")) as rig:
        start_docker(rig)
        yield rig


@pytest.fixture(scope="class")
def wheels(rig: Rig, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """They are built only once it is clear that the rig can run."""
    return built_wheels(tmp_path_factory)


@pytest.fixture(scope="class")
def project(rig: Rig, wheels: Path) -> Iterator[Path]:
    folder = rig.directory / "bank"
    shutil.copytree(PROJECT, folder)
    shutil.copytree(wheels, folder / "dist")
    (folder / "leftfold.toml").write_text(f'[web]\norigin = ["http://{WEB}"]\n')
    (folder / "requirements.txt").write_text("attrs\n")
    with contextlib.chdir(folder):
        yield folder


class TestClone:
    def test_its_image_runs_the_demo(self, rig: Rig, wheels: Path, clone: Path) -> None:
        add_compiler(rig, wheels)
        with contextlib.chdir(clone):
            output = rig.shell("\n".join(runbook("The image")))

        assert re.search(r"^same +the whole state", output, re.MULTILINE)


class TestNewProject:
    def test_its_compose_file_serves_pages_and_clients(
        self, rig: Rig, clone: Path, tmp_path: Path
    ) -> None:
        project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
        extras = project["optional-dependencies"]
        download_wheels(
            tmp_path / "wheels", project["dependencies"] + extras["dev"] + extras["web"]
        )
        add_compiler(rig, tmp_path / "wheels")
        rig.shell(f"cd {tmp_path}; leftfold new lunch; echo LEFTFOLD={clone} >lunch/.env")

        with contextlib.chdir(tmp_path / "lunch"):
            # Debian 12's Docker has no additional contexts, so an image of that name stands in.
            rig.shell(f"docker build --tag leftfold --file - {clone}", "FROM scratch\nCOPY . /")
            Path("compose.override.yaml").write_text(WITHOUT_CONTEXTS)
            rig.shell("docker compose up --detach")
            rig.wait_for("curl -fsS 127.0.0.1:8080/healthz")
            rig.shell(f"python -c '{VOTE}'")
            results = rig.shell("curl -fsS 127.0.0.1:8080/query/Poll/today/results")
            rig.shell("curl -fsS 127.0.0.1:8080; docker compose exec dev leftfold status")

        assert json.loads(results) == [{"choice": "soup", "votes": 1}]


@pytest.fixture(scope="class")
def compose(rig: Rig, project: Path) -> Iterator[Site]:
    rig.shell("\n".join(runbook("Compose")))
    os.chdir("deploy")
    rig.shell("docker tag bank:latest client")
    client = """docker run --rm -i --network bank_default --user root --entrypoint python \
        -v $PWD/certificates:/app/certificates:ro client \
        count.py client bank-1:7700,bank-2:7700,bank-3:7700"""
    yield Site("Compose", rig, Load(rig, {"client": client}))
    rig.run(f"docker compose logs >{rig.directory}/compose.log")


def inspect(rig: Rig, name: str, template: str) -> str:
    return rig.shell(f"docker inspect --format '{template}' {name}").strip()


def address_of(rig: Rig, service: str) -> str:
    network = ".NetworkSettings.Networks.bank_default"
    return inspect(rig, f"bank-{service}-1", "{{" + network + ".IPAddress}}")


class TestCompose:
    def test_an_operators_command(self, compose: Site) -> None:
        with compose.load.running():
            assert compose.follow(OPERATOR).count("voter") == 3

    def test_a_release_and_its_rollback(self, compose: Site, rig: Rig) -> None:
        with compose.load.running():
            write_release(2)
            compose.follow(RELEASE)
            compose.load.wait_for_release(2)
            layers = inspect(rig, "bank:latest bank:previous", "{{json .RootFS.Layers}}")
            compose.follow(RELEASE, 1)
            compose.load.wait_for_release(1)

        assert inspect(rig, "bank:previous", "{{.Id}}") == inspect(rig, "bank:latest", "{{.Id}}")
        new, old = map(json.loads, layers.splitlines())
        # The last two layers copy the code and install it.
        assert old[:-2] == new[:-2] and old[-2] != new[-2]
        assert rig.shell("docker compose exec bank-1 ls dist") == ""

    def test_an_image_that_does_not_start(self, compose: Site, rig: Rig) -> None:
        others = inspect(rig, "bank-bank-{2,3}-1", "{{.State.StartedAt}}")
        with compose.load.running():
            write_release(MISTAKE)
            for _ in range(2):
                failure = rig.run(*runbook("Compose", RELEASE))
                assert failure.returncode == 1 and MISTAKE in failure.stderr
            assert inspect(rig, "bank-bank-{2,3}-1", "{{.State.StartedAt}}") == others
            compose.follow(BROKEN_IMAGE)
            compose.wait_for_voters(3)

    def test_the_metrics_return_with_their_replica(self, compose: Site, rig: Rig) -> None:
        with compose.load.running():
            rig.shell("docker stop bank-bank-1-1; docker compose start bank-1")
            rig.wait_for(f"curl -sS {address_of(rig, 'bank-1')}:9464/metrics", "leftfold_ready 1")

    def test_a_lost_volume(self, compose: Site, rig: Rig) -> None:
        with compose.load.running():
            rig.shell("docker compose kill bank-2")
            compose.follow("A lost volume")
            compose.wait_for_voters(3)

    def test_five_replicas_and_back(self, compose: Site) -> None:
        with compose.load.running():
            compose.follow(FIVE)
            compose.wait_for_voters(5)
            compose.follow("A lost volume")  # With `join`, the replica gets a new id.
            compose.wait_for_voters(5)
            compose.follow(FIVE, 1)
            compose.wait_for_voters(3)

    def test_new_certificates(self, compose: Site, rig: Rig) -> None:
        with compose.load.running():
            compose.follow("New certificates")
            for host in ("bank-1", "bank-2", "bank-3"):
                compose.wait_for_certificate(address_of(rig, host), host)

    def test_a_restore(self, compose: Site) -> None:
        restore(
            compose,
            in_first="docker compose exec -T bank-1",
            list_workers="docker compose ps --quiet worker",
            save_log=runbook(OTHER_CASES),
        )


def restore(site: Site, *, in_first: str, list_workers: str, save_log: list[str]) -> None:
    """The counts go on from the backup, although the old cluster has counted further.

    No worker runs before the last step, and a second restore keeps what the first has moved aside.
    """
    shell = site.rig.shell
    with site.load.running():
        site.wait_for_voters(3)
    listings = {}
    for old in ("/data/replica.~1~", "/data/replica.~2~"):
        site.follow(RESTORE)
        assert shell(site.load.commands["client"])
        listings[old] = site.follow(RESTORE, 1)
        assert not shell(list_workers)
        shell("\n".join(save_log))
        summary = shell("leftfold restore backup.tar --later backup-later.tar")
        assert "1 effect started later" in summary
        site.follow(RESTORE, 2)
        site.wait_for_voters(3)
        assert not shell(list_workers)
        site.follow(RESTORE, 3)
        with site.load.running():
            site.wait_for_voters(3)
        assert shell(list_workers)

    for old, listing in listings.items():
        forgotten = shell(f"{in_first} cat {old}/forgotten.jsonl")
        assert "Receipt" in forgotten and forgotten in listing
        assert "Tally" in shell(f"{in_first} leftfold log {old}")


@pytest.fixture(scope="class")
def kubernetes(rig: Rig, project: Path) -> Iterator[Site]:
    node = shutil.which("node")  # The rig's PATH may lead to an older one.
    if node is None:
        pytest.skip("this test needs Node.js")
    start_kubernetes(rig)
    rig.shell("\n".join(runbook("Kubernetes")))
    os.chdir("deploy")
    replicas = ",".join(f"bank-{number}.bank.default.svc:7700" for number in range(3))
    script = ROOT / "runtime/web/script/leftfold.js"
    clients = {
        "client": f"python {PROJECT}/count.py client {replicas}",
        "http": f"python {PROJECT}/count.py http http://{WEB}",
        "page": f"{node} {PROJECT}/page.mjs {script} ws://{WEB}/leftfold",
    }
    yield Site("Kubernetes", rig, Load(rig, clients))
    logs = "kubectl logs --prefix --tail -1 -l app.kubernetes.io/name"
    rig.run(f"(kubectl get pods,events; {logs}) >{rig.directory}/pods.log")


def node_of(rig: Rig, pod: str) -> str:
    return rig.shell(f"kubectl get pod {pod} -o jsonpath={{.spec.nodeName}}")


class TestKubernetes:
    def test_an_operators_command(self, kubernetes: Site, rig: Rig) -> None:
        with kubernetes.load.running():
            assert kubernetes.follow(OPERATOR).count("voter") == 3
        rig.wait_for("curl -sS bank-0.bank.default.svc:9464/metrics", "leftfold_ready 1")

    def test_a_pod_has_only_its_own_key(self, kubernetes: Site, rig: Rig) -> None:
        files = rig.shell("kubectl exec bank-1 -- sh -c 'cat /etc/leftfold/* /etc/tls/*'")

        keys = [key.stem for key in Path("certificates").glob("*.key") if key.read_text() in files]
        assert keys == ["bank-1.bank.default.svc"]

    def test_a_release_and_its_rollback(self, kubernetes: Site) -> None:
        with kubernetes.load.running():
            write_release(2)
            kubernetes.follow(RELEASE)
            kubernetes.load.wait_for_release(2)
            kubernetes.follow(RELEASE, 1)
            kubernetes.load.wait_for_release(1)

    def test_an_image_that_does_not_start(self, kubernetes: Site, rig: Rig) -> None:
        release = "\n".join(runbook("Kubernetes", RELEASE)).replace("bank:2", "bank:3")
        with kubernetes.load.running():
            write_release(MISTAKE)
            failure = rig.run(release)
            assert failure.returncode == 1 and MISTAKE in failure.stderr, failure
        rig.shell("kubectl delete pod bank-1")  # It comes back with the image that it had.
        rig.wait_for("kubectl get pod bank-1 -o jsonpath={.spec.containers[0].image}", "bank:1")
        kubernetes.follow(BROKEN_IMAGE)
        with kubernetes.load.running():
            kubernetes.wait_for_voters(3)

    def test_a_drained_pod_waits_for_a_node_of_its_own(self, kubernetes: Site, rig: Rig) -> None:
        drained, *others = (node_of(rig, f"bank-{number}") for number in range(3))
        with kubernetes.load.running():
            rig.shell("kubectl cordon -l kubernetes.io/hostname")
            rig.shell(f"kubectl uncordon {' '.join(others)}")
            # Otherwise its local volume would be enough to keep it from the other nodes.
            rig.shell("kubectl delete pvc data-bank-0 --wait=false")
            rig.shell(f"kubectl drain {drained} --delete-emptydir-data")
            rig.wait_for("kubectl describe pod bank-0", "2 node(s) didn't match pod anti-affinity")
            rig.shell("kubectl uncordon -l kubernetes.io/hostname")
            rig.shell("kubectl rollout status statefulset/bank")

        assert node_of(rig, "bank-0") not in others

    def test_five_replicas_and_back(self, kubernetes: Site, rig: Rig) -> None:
        with kubernetes.load.running():
            rig.shell("kubectl scale statefulset/bank --replicas 4")
            rig.wait_for("kubectl describe pod bank-3", "set `join` in the config file")
            rig.shell("kubectl scale statefulset/bank --replicas 3")
            rig.shell("kubectl delete pvc data-bank-3")
            kubernetes.follow(FIVE)
            kubernetes.wait_for_voters(5)
            kubernetes.follow(FIVE, 1)
            kubernetes.wait_for_voters(3)

    def test_a_dead_node(self, kubernetes: Site, rig: Rig) -> None:
        # The service sends HTTP requests to a dead pod until Kubernetes notices.
        with kubernetes.load.running("client", "page"):
            kill_node(rig, node_of(rig, "bank-1"))
            kubernetes.follow("A dead node")
            kubernetes.wait_for_voters(3)

    def test_new_certificates(self, kubernetes: Site) -> None:
        with kubernetes.load.running():
            kubernetes.follow("New certificates")
            for host in (f"bank-{number}.bank.default.svc" for number in range(3)):
                kubernetes.wait_for_certificate(host, host)

    def test_a_restore(self, kubernetes: Site) -> None:
        restore(
            kubernetes,
            in_first="kubectl exec bank-0 --",
            list_workers="kubectl get pod -l app.kubernetes.io/name=bank-worker -o name",
            save_log=runbook(OTHER_CASES, block=1),
        )
