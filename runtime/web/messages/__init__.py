"""The app's messages, as both HTTP and pages take and show them.

exposure.py         the part of a build that browsers may use
web_schema.py       describes it
aliases.py          the aliases of pydantic's models, for HTTP
computed_fields.py  adds pydantic's computed fields to replies and events
replies.py          what clients may see of a failure, and replies that a build cannot decode
"""
