"""As much of `docker` as release.sh uses. Like containerd's store, it gives every build a new id.

Its state is in the JSON file that STAND_IN names. An image's id is its code and a build number.
"""

import json
import os
import sys

REPLICAS = ["bank-1", "bank-2", "bank-3"]


def run(state, arguments):
    tags, containers = state["tags"], state["containers"]
    match [word for word in arguments if word not in ("--progress", "quiet")]:
        case ["compose", "config"]:
            print("name: bank")
        case ["compose", "config" | "ps", *_]:
            print(*REPLICAS, *containers.keys() - REPLICAS, sep="\n")
        case ["compose", "build"]:
            state["builds"] += 1
            tags["bank:latest"] = f"{state['code']}/{state['builds']}"
        case ["compose", "up", *words]:
            containers |= {name: tags["bank:latest"] for name in words if name in containers}
        case ["compose", "exec", *words]:
            if "--wait" in words and state.get("is_refused"):
                sys.exit(1)
        case ["ps", *words]:
            print(*(name for name in containers if any(w.endswith(f"={name}") for w in words)))
        case ["inspect", "--format", template, name]:
            print("running healthy" if "Health" in template else containers[name])
        case ["image", "inspect", "--format", template, name]:
            print(tags[name] if ".Id" in template else tags[name].partition("/")[0])
        case ["tag", image, name]:
            tags[name] = tags.get(image, image)
        case _:
            sys.exit(f"not supported: {arguments}")


if __name__ == "__main__":
    with open(os.environ["STAND_IN"]) as file:
        stored = json.load(file)
    run(stored, sys.argv[1:])
    with open(os.environ["STAND_IN"], "w") as file:
        json.dump(stored, file)
