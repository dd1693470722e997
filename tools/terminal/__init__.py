"""What commands share that write to a terminal.

streams.py         stdout and stderr take any text, also where they are closed
log_lines.py       lines with their time, or with journald's level
background_output.py  shows events from a thread, so that nobody waits for a reader
console.py         stdout, as wide as the terminal or, in a pipe, as wide as the text
progress_bar.py    progress of work that takes longer than a second
option_ranges.py   which numbers an option takes
spellings.py       --dir and --connect in every command
service.py         output and end of a worker, an exporter or an importer
sigterm.py         SIGTERM ends a command as Ctrl-C does
"""
