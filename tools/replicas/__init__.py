"""Starting replicas, finding them, and sending them an operator's requests.

status_file.py        the status of a replica's processes, from its directory
run_settings.py       the options of `leftfold run` from leftfold.toml and LEFTFOLD_*
own_routes.py         the paths that a service of the app's own answers, from leftfold.toml
shared_interpreter.py lets its supervisor share the imports of the four processes
configured_app.py     imports an app with its settings, and finds unused ones
backup_record.py      the last good backup and failed attempts, for status and metrics
kept_record.py        the states that a replica and its peers keep from before releases
oldest_copies.py      the date of the oldest copy of deleted data, for status
replica_tokens.py     where the tokens of a replica come from
own_credentials.py    a command beside a replica uses its CA and its tokens
token_refusals.py     when a command gives up because its token is refused
health.py             whether a replica is ready and is the leader
health_server.py      the same over HTTP, for probes
overview_text.py      effects, holds and sources, as lines of text
job_lines.py          the progress of jobs, as lines of text
threaded_server.py    the server behind the health checks and the metrics
admin_client.py       one connection for an operator's requests
system_client.py      queries about effects, holds and sources
effect_lists.py       the pending and the given-up effects, page by page
backlog_lines.py      waiting effects, held events and expiring certificates, for status
operator_client.py    commands whose classes only the cluster has
find_cluster.py       which cluster a command means
lasting_path.py       paths that outlive the folder of a release
find_leader.py        which replica such a request goes to
member_address.py     addresses that know which member they should lead to
member_releases.py    the release and the Python of each member
snapshot_request.py   ask for a snapshot, and wait for it
child_process.py      one replica as a child process
event_text.py         the wording of its events
local_cluster.py      a cluster on this machine: its directory, its addresses, its processes
sidecar.py            another `leftfold` command as a child process, and its JSON events
fork_server.py        does the imports of a child once, for all of its runs
sidecar_code.py       the code with which such a child recovers from a crash
web_sidecar.py        the web server as such a sidecar
web_processes.py      several web servers on the same ports
fix_sidecar.py        the FIX acceptor as such a sidecar
servers.py            whether those two listen
metrics_sidecar.py    the metrics endpoint as such a sidecar
fix_record.py         its members and counters, for status and metrics
mirror_record.py      the lag and the problem of each mirror, likewise
fix_sessions.py       the list of a cluster's FIX sessions
temporary_directory.py    directories that are removed even after a kill -9 of their owner
"""
