"""The readers of users' files refuse bad input with an error for the operator, and agree with their
slower references.

An input is read as a table by `import --command`, as the rows of `set --from`, and line by line as
the messages of an import.
"""

import gzip
import tempfile
from contextlib import contextmanager, suppress
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from io import BytesIO
from pathlib import Path

import operating

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.actors.limits import MESSAGE_BYTES_MAX
from leftfold.actors.schema.routes import encode_body
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.streams.records import MessageReader
from leftfold.tools.corrections.row_files import RowFile
from leftfold.tools.input_files.columns import TableOptions
from leftfold.tools.input_files.table_messages import TableMessages


class Payee(Actor[str]):
    cents: int = 0
    rate: Decimal = Decimal(0)
    due: date | None = None
    seen: datetime | None = None
    is_open: bool = False
    note: str = ""
    holds: dict[str, float] = {}  # noqa: RUF012

    @command
    def pay(
        self,
        cents: int,
        rate: Decimal = Decimal(0),
        due: date | None = None,
        seen: datetime | None = None,
        is_open: bool = False,
        note: str = "",
    ) -> None: ...

    @command
    def tip(self, cents: int, rate: Decimal, note: str) -> None: ...


APP = App(actors=[Payee])
READER = MessageReader(APP)
FILES = [
    "key,cents\na,1\nb,2\nc,3\nd,4\ne,5\n",
    'key,cents,rate,note\r\na,1,1.50,"two\n""lines"""\r\nb,-2,1E+3,="007"\r\n',
    "Payments\n;;\nKEY;Cents;Rate;Due\na;3.000;1.234,5;31/01/2026\nb;1;0,5;2 Mar 2026\nTotal;3;;\n",
    "\ufeffkey\tcents\tseen\tis_open\na\t1\t2026-01-31 09:30:00.5+01:00\tyes\n",
    "key;cents;rate\na;($3,000);1.5-\nb;$ 1;(0.25 €)\nc;2-;5%\n",
    "key|cents|if cents|skip cents\na|1|0|false\nz|2|0|\n",
    "key,item_key,holds[item_key]\na,h1,0.5\n",
    '[{"key": "a", "cents": 1, "holds": {"h": 1.5}},\n {"key": "b", "note": "é"}]',
    '{"key":"a","message":"Payee.tip","fields":{"cents":5,"rate":"1.50","note":"x"}}\n',
]


def seeds():
    yield from (text.encode() for text in FILES)
    yield gzip.compress(FILES[0].encode(), mtime=0)


@contextmanager
def checker():
    fold = Folded(APP, strict=False)
    for key in "abcde":
        fold.at(Payee, key).pay(0)
    with tempfile.TemporaryDirectory() as folder:
        yield partial(check, fold, Path(folder, "rows"))


def check(fold, path, data):
    path.write_bytes(data)
    with suppress(OperatorError):
        check_table(path)
    with suppress(OperatorError, Rejected):
        operating.plan_rows(fold, "Payee", RowFile(path)).close()
    for line in data.splitlines():
        check_message(line)


def check_table(path):
    """No row of a table that is accepted becomes a dead letter for being unreadable."""
    options, output = TableOptions(), BytesIO()
    route = READER.route_named("Payee.pay")
    TableMessages(options.open(path), options, READER, route, "key").write(output, int)
    for line in filter(None, output.getvalue().split(b"\n")):
        assert not READER(line).unreadable, line


def check_message(line):
    reference = READER(line)
    if plain := READER.plain(line, MESSAGE_BYTES_MAX):
        assert encode_body(plain) == encode_body(reference.command), line
