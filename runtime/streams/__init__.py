"""Exporter and importer: processes of their own, each between a cluster and one stream.

exporter.py      writes the cluster's events, or its posts to one other cluster, to a sink
importer.py      makes the messages of a source commands
dead_letters.py  stores the messages that fail, and retries them; dead_letter_file.py is their file
address.py       a server's URL, and what may be shown of it
records.py       events, commands and posts as JSON
stream.py        what a sink and a source have to do, and which one an address names
jetstream.py (with jetstream_reader.py), redis_stream.py, postgresql.py, json_lines.py   one for each kind of stream

Neither process keeps anything. The sink knows how far an export is, the cluster how far an import is.
"""
