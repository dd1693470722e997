"""Files for deploying a cluster.

files.py        what all platforms share: the settings, the image, and how a template is filled in
systemd.py      the units, and each machine's settings
compose.py      the services, and the release script
kubernetes.py   the manifests, their options, and the release script
nginx.py        the proxy's configuration, for systemd and Compose
routes.py       the service of the app's own routes
mirror.py       the settings of its mirrors
worker.py       whether the app needs a worker
services.py     the servers that run beside each replica, such as the web server
templates/      the templates, in which @name is a placeholder
Containerfile   the image; it needs no filling in, so it also builds from a clone
image_contents.py   chooses the files of a project that go into its image
install_project.py  installs the project's libraries and packages in the image
cross.py        compiles for macOS, Windows and other processors
wheels.py       `make wheel`: builds the wheels, and tests them
"""
