"""Kubernetes in the rig: etcd, a control plane, CoreDNS, kube-proxy, and five nodes in three zones.

Each node has its own kubelet, containerd and local volumes. Unlike real nodes, they share a kernel,
a bridge and one kube-proxy. Pods must meet the `restricted` level of Pod Security.
"""

import json
import resource
import secrets
from typing import Any

from .docker import REGISTRY
from .namespaces import ADDRESS, Rig, create_cgroup

NODES = range(1, 6)
ZONES = 3
VOLUMES_PER_NODE = 5
"""Nothing provisions them, and each is used only once."""
PODS, SERVICES = "10.88.0.0/16", "10.96.0.0/24"
PAUSE = f"{REGISTRY}/pause:1"
KUBECONFIG = "--kubeconfig .kube/config"
SCHEDULER = {
    "apiVersion": "kubescheduler.config.k8s.io/v1",
    "kind": "KubeSchedulerConfiguration",
    "clientConnection": {"kubeconfig": ".kube/config"},
    "leaderElection": {"leaderElect": False},
    # On a small machine, a lack of cores would keep replicas apart whatever the manifests say.
    "profiles": [{"plugins": {"filter": {"disabled": [{"name": "NodeResourcesFit"}]}}}],
}
COREFILE = f"""
. {{
    bind {ADDRESS}
    kubernetes cluster.local {{
        kubeconfig .kube/config rig
    }}
}}
"""


def start_kubernetes(rig: Rig) -> None:
    """Start a cluster in a rig that has Docker, and point kubectl at it."""
    rig.shell(f"ip route add {SERVICES} dev pods; iptables --policy FORWARD ACCEPT")
    pause = """
        FROM python:3.15-slim
        COPY tini-static /
        USER 65535
        ENTRYPOINT ["/tini-static", "--", "sleep", "infinity"]
    """
    context = rig.directory / "pause"
    rig.shell(f"mkdir {context}; cp /usr/bin/tini-static {context}")
    rig.shell(f"docker build -f - -t {PAUSE} {context}; docker push {PAUSE}", pause)
    _start_control_plane(rig)
    for number in NODES:
        _start_containerd(rig, number)
        _start_kubelet(rig, number)
    volumes = [_volume(rig, node, number) for node in NODES for number in range(VOLUMES_PER_NODE)]
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {
            "name": "local",
            "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
        },
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    rig.shell("kubectl create -f -", "\n".join(map(json.dumps, [storage_class, *volumes])))
    rig.shell("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
    nodes = " ".join(f"node/node-{number}" for number in NODES)
    rig.wait_for(f"kubectl wait --for condition=Ready {nodes}")


def kill_node(rig: Rig, node: str) -> None:
    """Kill its kubelet, its containerd and its containers at once."""
    daemons = f"{rig.directory}/{node}-*.pid"
    containers = f"$(find /sys/fs/cgroup/pids/{node} -name cgroup.procs)"
    rig.shell(f"kill -KILL $(cat {daemons} {containers})")


def _start_control_plane(rig: Rig) -> None:
    token = secrets.token_hex()
    (rig.directory / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    (rig.directory / "Corefile").write_text(COREFILE)
    rig.shell(f"""
        cd {rig.directory}
        openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.pem -subj /CN=rig \
            -addext subjectAltName=IP:{ADDRESS}
        kubectl config set-cluster rig --server https://{ADDRESS}:6443 --certificate-authority api.pem
        kubectl config set-credentials admin --token {token}
        kubectl config set-context rig --cluster rig --user admin
        kubectl config use-context rig
    """)
    rig.daemon("etcd", "etcd --data-dir /run/etcd")
    rig.daemon(
        "apiserver",
        f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {ADDRESS}
        --tls-cert-file api.pem --tls-private-key-file api.key --token-auth-file tokens.csv
        --service-cluster-ip-range {SERVICES} --service-account-issuer rig
        --service-account-key-file api.key --service-account-signing-key-file api.key
        --kubelet-preferred-address-types InternalIP""",
    )
    rig.wait_for("kubectl get --raw /readyz")
    rig.daemon(
        "controllers", f"kube-controller-manager {KUBECONFIG} --leader-elect=false --secure-port 0"
    )
    (rig.directory / "scheduler.json").write_text(json.dumps(SCHEDULER))
    rig.daemon("scheduler", "kube-scheduler --config scheduler.json --secure-port 0")
    # With zeros, it leaves the kernel's settings alone.
    rig.daemon(
        "proxy",
        f"""kube-proxy {KUBECONFIG} --cluster-cidr {PODS} --bind-address {ADDRESS}
        --oom-score-adj 0 --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0
        --conntrack-tcp-timeout-close-wait 0 --hostname-override proxy""",
    )
    # kube-proxy exits if its node is deleted, so it has one on which nothing runs.
    node = {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": "proxy"},
        "spec": {"unschedulable": True},
        "status": {"addresses": [{"type": "InternalIP", "address": ADDRESS}]},
    }
    rig.shell("kubectl create -f -", json.dumps(node))
    rig.daemon("dns", "coredns")
    rig.shell("cat >>/etc/resolv.conf", "search cluster.local\noptions ndots:5\n")


def _start_containerd(rig: Rig, number: int) -> None:
    node = f"node-{number}"
    folder = rig.directory / node
    (folder / "cni").mkdir(parents=True)
    addresses = {
        "subnet": PODS,
        "rangeStart": f"10.88.{number}.2",
        "rangeEnd": f"10.88.{number}.250",
        "gateway": ADDRESS,
    }
    ipam = {"type": "host-local", "ranges": [[addresses]], "routes": [{"dst": SERVICES}]}
    bridge = {"type": "bridge", "bridge": "pods", "ipam": ipam}
    network = {"cniVersion": "1.0.0", "name": node, "plugins": [bridge]}
    (folder / "cni/pods.conflist").write_text(json.dumps(network))
    (folder / "containerd.toml").write_text(f"""
        version = 2
        root = "{folder}/containerd"
        state = "/run/{node}"
        grpc.address = "/run/{node}.sock"
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{PAUSE}"
        restrict_oom_score_adj = true
        disable_apparmor = true
        cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{folder}/cni"}}
        [plugins."io.containerd.grpc.v1.cri".registry.mirrors."{REGISTRY}"]
        endpoint = ["http://{REGISTRY}"]
    """)
    rig.daemon(f"{node}-containerd", f"containerd --config {folder}/containerd.toml")
    rig.wait_for(f"test -S /run/{node}.sock")


def _start_kubelet(rig: Rig, number: int) -> None:
    node = f"node-{number}"
    folder = rig.directory / node
    for cgroup in rig.cgroups:
        create_cgroup(cgroup / node)
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": f"unix:///run/{node}.sock",
        "port": 10260 + number,
        "healthzPort": 0,
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "cgroupRoot": f"/{node}",
        "oomScoreAdj": 0,
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        "failSwapOn": False,
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "podLogsDir": str(folder / "logs"),
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {"memory.available": "100Mi"},
    }
    (folder / "kubelet.json").write_text(json.dumps(config))
    # A kubelet keeps a socket and links to logs under /var, whatever its --root-dir is.
    rig.daemon(
        f"{node}-kubelet",
        f"""unshare --mount --propagation unchanged sh -ec '
        mount --make-private /var;
        mount --mkdir -t tmpfs tmpfs /var/lib/kubelet;
        mount --mkdir -t tmpfs tmpfs /var/log/containers;
        exec kubelet {KUBECONFIG} --config {folder}/kubelet.json --root-dir {folder}/kubelet
            --hostname-override {node} --node-ip {ADDRESS}
            --node-labels topology.kubernetes.io/zone=zone-{number % ZONES}'""",
    )


def _volume(rig: Rig, node: int, number: int) -> dict[str, Any]:
    folder = rig.directory / f"node-{node}/volume-{number}"
    folder.mkdir()
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [f"node-{node}"]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": f"volume-{node}-{number}"},
        "spec": {
            "storageClassName": "local",
            "capacity": {"storage": "30Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        },
    }
