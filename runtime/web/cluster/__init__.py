"""The web server as a client of the replicas.

cluster_link.py   the connection to the leader, which all browsers share
cluster_calls.py  the web server's own requests on it, and those of HTTP clients
session_pool.py   the sessions that their commands reuse
active_build.py   follows the cluster to a new build of the app
"""
