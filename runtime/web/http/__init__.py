"""HTTP: the sockets, the routes, the API and the app's files.

ports.py                the listening sockets
open_sockets.py         closes idle connections when file descriptors are scarce
http_connection.py      one connection
traffic.py              whether its output has arrived
request_reader.py       parses its requests with httptools
proxies.py              a client's address behind trusted proxies
routes.py               which request goes where; CORS
http_access.py          a request's credentials, and the problem for a refusal
http_api.py             commands and queries as JSON
http_call.py            takes one of them through the gate
json_requests.py        validates its key and its fields
idempotency_keys.py     refuses the keys of a caller who has none left
server_sent_events.py   the streams of that API
openapi.py              its description
openapi_constraints.py  adds the constraints
openapi_requests.py     where it is stricter for requests than for responses
static_files.py         the application's own pages
file_responses.py       sends one of them: whole, compressed, or a range
"""
