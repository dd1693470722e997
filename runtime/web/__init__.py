"""The web server, which connects browsers to a cluster. It is a separate process on any machine, and
a regular client of the replicas.

process.py             the process, which builds the parts
gate.py                judges every request; gate_requests.py is what protocols give it
client.py              a page, a stream or an HTTP request that has logged in
config.py              its options and limits
ports.py               its listening sockets
open_sockets.py        closes idle connections when file descriptors are scarce
http_connection.py     one HTTP connection; request_reader.py parses its requests with httptools
http_messages.py       requests, responses and problems
proxies.py             a client's address behind trusted proxies
routes.py              which request goes where; CORS
browser_connection.py  one WebSocket: its greeting, its session and its pace
open_pages.py          all of them, and what they hear of the cluster
page_calls.py          takes their frames through the gate
page_subscriptions.py  what one page follows
browser_protocol.py    what browser and web server send each other
websocket.py           writes to a WebSocket without waiting, and notices its silence
short_pauses.py        collects garbage in small steps
page_arguments.py      the arguments of its requests, as a Python caller would build them
page_failures.py       the errors of the commands that were not passed on
page_events.py         its subscriptions to events
page_spans.py          OpenTelemetry spans for its commands and queries
http_api.py            commands, queries and events as JSON; json_requests.py validates them
http_call.py           takes one of them through the gate; http_access.py finds its credentials
replies.py             what clients may see of a failure
dense_bodies.py        reads requests with very many values, without stalling other clients
server_sent_events.py  the streams of that API
extreme_numbers.py     NaN and other numbers that a stranger may not send
openapi.py             the description of that API; openapi_constraints.py adds the constraints
openapi_requests.py    where it is stricter for requests than for responses
static_files.py        the application's own pages
logins.py              checks who is calling, and until when
principal.py           who a connection or a request acts for
policy.py              what a principal may call and receive under one build
own_list.py            its rules for a web server whose App lists other messages
reader_checks.py       asks the cluster who is in an audience now
quotas.py              what each caller has used
actor_quota.py         charges callers for new actors
user_reserve.py        keeps a part of each shared limit from guests
guest_window.py        bounds guests' commands that are under way
idempotency_keys.py    refuses the keys of a caller who has none left
overload.py            what happens while the leader has more than it can do
waiting_room.py        where users' requests then take turns; page_requests.py holds those of a page
refusal_log.py         prints refused logins and origins, at a limited rate
time_limit.py          a timeout that is cheap enough for every request
origins.py             which web pages may connect
cluster_link.py        the connection to the leader, which all browsers share
cluster_calls.py       the web server's own requests on it, and those of HTTP clients
session_pool.py        the sessions that their commands reuse
active_build.py        follows the cluster to a new build of the app
exposure.py            the part of a build that browsers may use; web_schema.py describes it
event_feed.py          the subscriptions to the cluster; event_stream.py keeps their events
live_queries.py        reruns the queries of each page together, and equal ones once
live_costs.py          how long the cluster takes for each
live_results.py        which of their results a change outdates
live_answers.py        their answers for one page, whole or as patches (patches.py)
presence.py            tells the cluster who is connected
script/                the client in the browser

Start with process.py. A browser's command has the same format in the WebSocket message as on the
connection to the cluster, so most commands only get another session here.
"""
