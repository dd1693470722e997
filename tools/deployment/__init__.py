"""Files for deploying a cluster.

files.py        fills in the templates for systemd, Compose and Kubernetes
services.py     the servers that run beside each replica, such as the web server
templates/      the templates, in which @name is a placeholder
Containerfile   the image; it needs no filling in, so it also builds from a clone
cross.py        compiles for macOS, Windows and other processors
pythons.py      `make pythons`: finds the supported Pythons, and runs tests on them
wheels.py       `make wheel`: builds the wheels, and tests them
"""
