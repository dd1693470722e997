"""Real Docker and Kubernetes on one machine, in namespaces that have no route out.

downloads.py    the engines and the files of the base images, which are unpacked and not installed
namespaces.py   the rig: starts programs in its namespaces, and ends them all; begin here
init.sh         its first process, which sets up its mounts and its network
docker.py       Docker, Compose, a registry, and stand-ins for Python's images
kubernetes.py   a control plane, DNS, nodes and volumes
load.py         runs clients during a runbook, and checks that each command ran once
project/        an app that counts, and those clients
"""
