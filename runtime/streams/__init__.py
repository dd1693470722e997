"""Exporter and importer: separate processes, each between a cluster and one stream.

exporter.py      writes the cluster's events, or its posts to one other cluster, to a sink
read_ahead.py    the events that it has read, and has yet to write
importer.py      applies the messages of a source as commands
source_names.py  which of the cluster's sources an importer reads; recognition.py has the rules
dead_letters.py  stores the messages that fail, and retries them; dead_letter_file.py is their file
address.py       a server's URL, and what may be shown of it
records.py       events, commands and posts as JSON; plain_commands.py reads the usual commands
skip.py          the value with which a format function leaves a message out
compressed_files.py opens a file that may be compressed
rotated_files.py the last event in the files that logrotate has left
stream.py        what a sink and a source have to do, and which one an address names
jetstream.py (with jetstream_reader.py), redis_stream.py, postgresql.py, json_lines.py (with line_source.py)
                 one for each kind of stream

Both are stateless. The sink records an export's progress, and the cluster an import's. Their requests
and the exporter's long polls work like a worker's (runtime/worker/). A post is stored as an event.

A restore does not take other shards back in time, so a shard remembers which of its posts have been
returned (actors/machine_state/returned_posts.py). tools/backups/forgotten.py lists what is left for
the operator to reconcile.
"""
