"""The WebSockets of pages. A command has the same format there as on the connection to the
cluster, so most commands only get another session here.

websocket.py           writes to a WebSocket without waiting, and notices its silence
browser_connection.py  one page: its greeting, its session and its pace
open_pages.py          all of them, and what they hear of the cluster
page_calls.py          takes their frames through the gate
page_arguments.py      the arguments of their requests, as a Python caller would build them
page_requests.py       holds a page's requests back under overload
page_failures.py       the errors of the commands that were not passed on
page_subscriptions.py  what a page follows
page_events.py         its subscriptions to events
page_spans.py          OpenTelemetry spans for its commands and queries
page_times.py          counts and times them
presence.py            tells the cluster who is connected
"""
