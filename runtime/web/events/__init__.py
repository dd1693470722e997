"""The events that pages and streams read.

event_feed.py     the subscriptions to the cluster
event_stream.py   keeps their events, and each reader's position
reader_checks.py  asks the cluster who is in an audience now
"""
