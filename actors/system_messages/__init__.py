"""The requests that the machine answers itself, and their replies. All of them are replicated state.

system_requests.py   what workers, exporters and importers ask
web_requests.py      what web servers ask
"""
