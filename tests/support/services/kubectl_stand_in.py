"""As much of `kubectl` as release.sh uses, with the worst of two StatefulSet controllers.

Like 1.37, a rolling update replaces all unready old pods from the partition on. Like 1.35.0, it never
replaces a crashing pod. A pod is ready only with a quorum, as a replica is.

Its state is in the JSON file that STAND_IN names. An image's name is also its revision.
"""

import json
import os
import sys

BROKEN = "broken"
CLIENTS = {"worker", "routes"}


def running(state):
    return [pod for pod, image in state["pods"].items() if image != BROKEN and pod != state["away"]]


def is_ready(state, pod):
    return pod in running(state) and len(running(state)) >= 2


def is_held(state, pod):
    rolling = state["strategy"].get("rollingUpdate") or {}
    return int(pod[-1]) < rolling.get("partition", 0)


def reconcile(state):
    pods = state["pods"]
    for client in CLIENTS & state.keys():
        if not state.get(f"{client} is paused"):
            state[client] = state["image"]
    if state["strategy"]["type"] == "RollingUpdate":
        stale = [pod for pod in pods if not (is_held(state, pod) or is_ready(state, pod))]
        pods |= {pod: state["image"] for pod in stale if pods[pod] != BROKEN}
        if set(pods.values()) == {state["image"]} and len(running(state)) == len(pods):
            state["current"] = state["image"]


def field(state, name, path):
    pod = name.partition("/")[2]
    is_broken = state["pods"].get(pod) == BROKEN
    values = {
        "observedGeneration": "1 1",
        "updateRevision": state["image"],
        "spec.replicas": len(state["pods"]),
        "availableReplicas": sum(is_ready(state, each) for each in state["pods"]),
        "revision-hash": state["pods"].get(pod),
        "Ready": is_ready(state, pod),
        "waiting.reason": "CrashLoopBackOff" if is_broken else "",
        "restartCount": 3 * is_broken,
    }
    (value,) = (value for part, value in values.items() if part in path)
    return value


def run(state, arguments):
    match arguments[2:] if arguments[0] == "--namespace" else arguments:
        case ["apply", "-k", "."]:
            state["strategy"] = state["declared_strategy"]
        case ["get", name, *_] if name.startswith("deployment/"):
            print(name if name.removeprefix("deployment/bank-") in state else "")
            return
        case ["patch", name, *_, patch] if name.startswith("deployment/"):
            client = name.removeprefix("deployment/bank-")
            is_paused = state[f"{client} is paused"] = json.loads(patch)["spec"]["paused"]
            if is_paused:  # Nothing has been applied yet.
                return
        case ["exec", *words] if "--wait" in words and state.get("is_refused"):
            sys.exit(1)
        case ["get", name, *_, path]:
            print(field(state, name, path))
        case ["patch", *_, patch]:
            state["strategy"] = json.loads(patch)["spec"]["updateStrategy"]
        case ["delete", "pod", "--ignore-not-found", *pods]:
            for pod in pods:
                state["pods"][pod] = state["current" if is_held(state, pod) else "image"]
        case ["describe" | "exec", *_]:
            pass
        case _:
            sys.exit(f"not supported: {arguments}")
    reconcile(state)


if __name__ == "__main__":
    with open(os.environ["STAND_IN"]) as file:
        stored = json.load(file)
    run(stored, sys.argv[1:])
    with open(os.environ["STAND_IN"], "w") as file:
        json.dump(stored, file)
