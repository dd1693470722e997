"""Terminal output and option handling that the commands share.

streams.py         stdout and stderr accept any text, even when they are closed
log_lines.py       lines with their time, or with journald's level
background_output.py  shows events from a thread, so that nobody waits for a reader
console.py         stdout, as wide as the terminal or, in a pipe, as wide as the text
progress_bar.py    progress of work that takes longer than a second
plurals.py         counts with their nouns
option_ranges.py   the valid ranges of numeric options
periods.py         periods such as 14d
spellings.py       --dir and --connect in every command
service.py         output and shutdown of a worker, an exporter or an importer
forked_signals.py  a child that a service forks does not share its signals
servers.py         the event loop and the file limit of the web server and the FIX acceptor
sigterm.py         SIGTERM stops a command as Ctrl-C does
"""
