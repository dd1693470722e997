"""Reads tables as programs and spreadsheets save them, for `import`, `set --from` and the demo.

text_file.py   the lines of a file, which may be compressed
csv_table.py   finds the header and the separator, and splits the rows into cells
json_rows.py   the objects of a JSON array, or of JSON Lines
notation.py    numbers, dates and times as people write them
currency_codes.py  the codes that may stand beside an amount
columns.py     whole columns in one notation, given what kind of value each holds
formulas.py    the strings that a spreadsheet would run
garbage.py     makes garbage collections rare while rows are passed on
table_messages.py  the rows of a table as messages for one command

Everything is read lazily. Whatever is ambiguous or unreadable raises TableError, which names the line.
"""
