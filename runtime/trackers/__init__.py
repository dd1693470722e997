"""Makes an app's error trackers and collectors work with replicated handlers.

outlets.py        keeps followers, replays and tools from reporting what the leader has reported
sentry_scopes.py  keeps the data of one command or effect out of another's report
patching.py       wraps a library's function, whenever the app imports that library

None of these imports a library that the app has not imported.
"""
