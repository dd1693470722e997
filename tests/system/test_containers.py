"""The commands of docs/operations/containers.md work with a real container engine and API server.

They need `docker` with Compose. The Kubernetes test also needs `docker-registry`, `etcd`,
`kube-apiserver` and `kubectl`, and never touches the user's own cluster. Its API server has no
nodes, so test_deployment.py is the one that runs what the pods would run.
"""

import contextlib
import json
import os
import re
import resource
import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from documentation.manual import PAGE, readme_file, steps_of
from paths import ROOT
from processes.replica import DEADLINE_S, wait_until

from leftfold.tools.replicas.local_cluster import free_ports

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def shell(command: str) -> str:
    return subprocess.check_output(command, shell=True, text=True)


def succeeds(command: str) -> bool:
    return subprocess.run(command, shell=True, capture_output=True, check=False).returncode == 0


def manual(first: str, count: int) -> list[str]:
    """`count` commands of the page, from the one that starts with `first`."""
    commands = [step.text for step in steps_of(PAGE["containers"])]
    start = next(index for index, command in enumerate(commands) if command.startswith(first))
    return commands[start : start + count]


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if not succeeds("docker info && docker compose version"):
        pytest.skip("this test needs a container engine and Compose")
    directory = tmp_path_factory.mktemp("clone")
    subprocess.run(["git", "clone", "--quiet", ROOT, directory], check=True)
    return directory


@pytest.fixture(scope="module")
def wheels(clone: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("dist")
    subprocess.run(["make", "-C", clone, "wheel", f"DIST={directory}"], check=True)
    return directory


@pytest.fixture
def bank(wheels: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in the directory of an application."""
    shutil.copytree(wheels, tmp_path / "bank/dist")
    monkeypatch.chdir(tmp_path / "bank")
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    Path("bank.py").write_text(readme_file("bank.py"))


def test_the_image_of_a_clone_runs_the_demo(clone: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(clone)
    build, run = manual("docker build", 2)
    image = f"leftfold-{secrets.token_hex(4)}"
    shell(build.replace("-t leftfold", f"-t {image}"))
    try:
        output = shell(run.replace("leftfold", image))
    finally:
        shell(f"docker rmi {image}")

    assert re.search(r"^same +the whole state", output, re.MULTILINE)


@pytest.mark.usefixtures("bank")
def test_compose_runs_three_replicas(monkeypatch: pytest.MonkeyPatch) -> None:
    deploy, enter, up, status = manual("leftfold deploy compose", 4)
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", f"bank-{secrets.token_hex(4)}")
    shell(deploy)
    if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 65_536:
        # An engine that shares this process's limits cannot grant a container more files.
        compose = Path("deploy/compose.yaml")
        compose.write_text(re.sub(r" *ulimits:\s+nofile: 65536\n", "", compose.read_text()))
    authority, token = (
        Path("deploy/certificates", name).read_text().strip() for name in ("ca.pem", "token")
    )
    client = f"open('/dev/shm/ca.pem', 'w').write({authority!r})\n" + readme_file("client.py")
    client = client.replace(
        '"127.0.0.1:7700"', f"'bank-2:7700', authority='/dev/shm/ca.pem', token={token!r}"
    )
    try:
        shell(f"{enter}; {up}")
        wait_until(lambda: succeeds(f"{enter}; {status}"), "the replica serves")
        python = f"{enter}; docker compose exec -T bank-1 python"
        assert subprocess.check_output(python, shell=True, text=True, input=client) == "70\n"
    finally:
        cleanup = f"{enter}; docker compose logs; docker compose down --volumes --rmi local"
        subprocess.run(cleanup, shell=True, check=False)


@pytest.fixture
def registry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The address of a private image registry; `kubectl` talks to a private API server."""
    for program in ("docker-registry", "etcd", "kube-apiserver", "kubectl"):
        if shutil.which(program) is None:
            pytest.skip(f"this test needs {program}")
    images, etcd, peers, api = (f"127.0.0.1:{port}" for port in free_ports("127.0.0.1", 4))
    token = secrets.token_hex()
    files = {
        "registry.json": {
            "version": 0.1,
            "storage": {"filesystem": {"rootdirectory": "images"}},
            "http": {"addr": images},
        },
        "kubeconfig": {
            "clusters": [
                {
                    "name": "test",
                    "cluster": {"server": f"https://{api}", "insecure-skip-tls-verify": True},
                }
            ],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        },
    }
    for name, content in files.items():
        (tmp_path / name).write_text(json.dumps(content))
    (tmp_path / "tokens").write_text(f"{token},test,test,system:masters\n")
    shell(f"openssl genrsa -out {tmp_path}/accounts.key")
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    servers = [
        "docker-registry serve registry.json",
        f"""etcd --listen-client-urls http://{etcd} --advertise-client-urls http://{etcd}
            --listen-peer-urls http://{peers}""",
        f"""kube-apiserver --etcd-servers http://{etcd} --bind-address 127.0.0.1
            --secure-port {api.partition(":")[2]} --advertise-address 127.0.0.1
            --endpoint-reconciler-type none --cert-dir . --token-auth-file tokens
            --service-account-issuer test --service-account-key-file accounts.key
            --service-account-signing-key-file accounts.key""",
    ]
    with contextlib.ExitStack() as stack:
        log = stack.enter_context((tmp_path / "servers.log").open("wb"))
        for command in servers:
            server = subprocess.Popen(command.split(), cwd=tmp_path, stdout=log, stderr=log)
            stack.callback(server.wait, DEADLINE_S)
            stack.callback(server.kill)
        wait_until(lambda: succeeds("kubectl get namespace default"), "the API server")
        yield images


@pytest.mark.usefixtures("bank")
def test_kubernetes_accepts_the_manifests(registry: str) -> None:
    for command in manual("leftfold deploy kubernetes", 4):
        shell(command.replace("registry.example", registry))

    stateful_set = json.loads(shell("kubectl get statefulset bank --output json"))["spec"]
    container, _ = stateful_set["template"]["spec"]["containers"]
    assert (stateful_set["replicas"], container["image"]) == (3, f"{registry}/bank:1")
    shell(f"docker rmi {container['image']}")
    shell(f"docker run --rm --entrypoint python {container['image']} -c 'import bank'")
    shell(f"docker rmi {container['image']}")
