"""TPC-C's transactions on PostgreSQL: as one call of a stored function, or as statements from Python.

Both use READ COMMITTED and prepared statements, and return the records that leftfold's app returns.
An order that is rolled back returns None. In the SQL, w, d, c, o and i are the numbers of a
warehouse, a district, a customer, an order and an item. postgresql_tpcc.sql defines the tables.

`Procedures` and `Statements` each have a method for each of the five transactions, which `__call__`
finds by name. mixes/wholesaler.py has the same logic in plain Python. In the arguments, `key` is
the district as (w, d), `who` is a customer's number or last name, and `home` is the customer's own
district. The tables' `ytd` means year to date, and the credit 'BC' means bad credit.
"""

from collections.abc import Iterable
from dataclasses import astuple
from decimal import ROUND_HALF_UP, Decimal
from importlib import import_module
from pathlib import Path
from typing import Any, cast

from ..load.tpcc_load import Row, Transaction
from ..mixes.wholesaler import (
    CENT,
    DISTRICTS,
    Address,
    Confirmation,
    ConfirmedLine,
    CustomerKey,
    DistrictKey,
    Receipt,
    Status,
    StatusLine,
    Wanted,
)

# TPC-C restocks an item by 91 units if an order would leave fewer than 10.
TAKE_STOCK = """
update stock set quantity = quantity - $3 + 91 * (quantity - $3 < 10)::int, ytd = ytd + $3,
    order_count = order_count + 1, remote_count = remote_count + (w <> $4)::int
where (w, i) = ($1, $2) returning quantity, data, district_info[$5]"""
CHARGE_CUSTOMER = """
update customer set balance = balance - $4, ytd_payment = ytd_payment + $4,
    payment_count = payment_count + 1,
    data = case credit when 'BC' then left($5 || data, 500) else data end
where (w, d, c) = ($1, $2, $3)
returning payment_count, now(), concat_ws(' ', first, middle, last), address, phone, since, credit,
    credit_limit, discount, balance, case credit when 'BC' then left(data, 200) else '' end"""
TAKE_OLDEST_ORDER = """
delete from new_order
where (w, d, o) = ($1, $2, (select o from new_order where (w, d) = ($1, $2) order by o limit 1))
returning o"""
COUNT_LOW_STOCK = """
select count(*) from stock where w = $1 and quantity < $4 and i = any(array(
    select item from order_line where (w, d) = ($1, $2) and o >= $3 - 20 and o < $3))"""


async def load(connection: Any, batches: Iterable[tuple[str, list[Row]]]) -> int:
    """Create and fill the tables. Returns their size in bytes, with their indexes."""
    await connection.execute(Path(__file__).with_suffix(".sql").read_text())
    async with connection.transaction():
        for table, rows in batches:
            async with connection.cursor().copy(f"copy {table} from stdin") as copy:
                for row in rows:
                    await copy.write_row(_columns(table, row))
    await connection.execute("vacuum analyze")
    size = "select sum(pg_total_relation_size(relid)) from pg_stat_user_tables"
    return int((await (await connection.execute(size)).fetchone())[0])


def _columns(table: str, row: Row) -> list[Any]:
    """Convert a row of leftfold's app to a table's columns, with one for each part of a key."""
    if table in ("customer", "orders"):  # The app repeats two parts of their keys as fields.
        row = (row[0], *row[3:])
    columns: list[Any] = []
    for value in row:
        if isinstance(value, tuple):
            columns += cast(Row, value)
        else:
            columns.append([*astuple(value)] if isinstance(value, Address) else value)
    return columns


def _receipt(row: Row) -> Receipt:
    """Make a receipt from a row, in which each address is an array."""
    values: list[Any] = [Address(*value) if value.__class__ is list else value for value in row]
    return Receipt(*values)


def _number_and_name(who: int | str) -> tuple[int | None, str | None]:
    return (None, who) if isinstance(who, str) else (who, None)


class Terminal:
    """One connection, which runs one transaction at a time."""

    def __init__(self, connection: Any) -> None:
        self._psycopg, self._connection = import_module("psycopg"), connection
        self._cursor = self._psycopg.AsyncRawCursor(connection)

    async def _execute(self, statement: str, values: Row) -> Any:
        return await self._cursor.execute(statement, values, prepare=True, binary=True)

    async def _all(self, statement: str, values: Row) -> list[Any]:
        return await (await self._execute(statement, values)).fetchall()

    async def _one(self, statement: str, values: Row) -> Any:
        return await (await self._execute(statement, values)).fetchone()


class Procedures(Terminal):
    """A terminal that calls stored functions, so that a transaction is one round trip."""

    async def __call__(self, transaction: Transaction) -> object:
        name, key, arguments = transaction
        try:
            return await getattr(self, f"_{name}")(key, *arguments)
        except self._psycopg.errors.RaiseException:
            return None

    async def _new_order(self, key: DistrictKey, who: int, wanted: list[Wanted]) -> Confirmation:
        items = [line.item for line in wanted]
        suppliers = [line.supplier for line in wanted]
        quantities = [line.quantity for line in wanted]
        call = "select * from new_order($1, $2, $3, $4, $5, $6)"
        row = await self._one(call, (*key, who, items, suppliers, quantities))
        # The columns from 8 on are arrays, with one element for each line.
        return Confirmation(*row[:8], lines=[*map(ConfirmedLine, items, *row[8:])])

    async def _payment(
        self, key: DistrictKey, home: DistrictKey, who: int | str, amount: Decimal
    ) -> Receipt:
        call = "select * from payment($1, $2, $3, $4, $5, $6, $7)"
        return _receipt(await self._one(call, (*key, *home, *_number_and_name(who), amount)))

    async def _order_status(self, key: DistrictKey, who: int | str) -> Status:
        call = "select * from order_status($1, $2, $3, $4)"
        row = await self._one(call, (*key, *_number_and_name(who)))
        # The columns from 6 on are arrays, with one element for each line.
        return Status(*row[:6], lines=[StatusLine(*line) for line in zip(*row[6:], strict=True)])

    async def _delivery(self, warehouse: int, carrier: int) -> dict[int, int]:
        return dict(await self._all("select * from delivery($1, $2)", (warehouse, carrier)))

    async def _stock_level(self, key: DistrictKey, threshold: int) -> int:
        return (await self._one("select stock_level($1, $2, $3)", (*key, threshold)))[0]


class Statements(Terminal):
    """A terminal whose logic is in Python, as on leftfold. Each statement is a round trip."""

    async def __call__(self, transaction: Transaction) -> object:
        name, key, arguments = transaction
        async with self._connection.transaction():
            return await getattr(self, f"_{name}")(key, *arguments)

    async def _customer(self, district: DistrictKey, who: int | str) -> CustomerKey:
        """Return the key of a customer who is given by number or by last name. Of several with that
        name, TPC-C takes the middle one in the order of their first names."""
        if isinstance(who, int):
            return *district, who
        namesakes = await self._all(
            "select c from customer where (w, d, last) = ($1, $2, $3) order by first",
            (*district, who),
        )
        return *district, namesakes[(len(namesakes) - 1) // 2][0]

    async def _new_order(self, key: DistrictKey, who: int, wanted: list[Wanted]) -> Confirmation:
        now, last, credit, discount, tax = await self._one(
            "select now(), last, credit, discount, tax from warehouse join customer using (w) "
            "where (w, d, c) = ($1, $2, $3)",
            (*key, who),
        )
        number, district_tax = await self._one(
            "update district set next_order = next_order + 1 where (w, d) = ($1, $2) "
            "returning next_order - 1, tax",
            key,
        )
        order = (*key, number)
        is_local = all(line.supplier == key[0] for line in wanted)
        await self._execute(
            "insert into orders values ($1, $2, $3, $4, now(), null, $5, $6)",
            (*order, who, len(wanted), is_local),
        )
        await self._execute("insert into new_order values ($1, $2, $3)", order)
        # All transactions lock the stock sorted by item and supplier, so none can deadlock. The
        # reply then lists the lines as they were given.
        numbered = enumerate(wanted, 1)
        in_lock_order = sorted(numbered, key=lambda pair: (pair[1].item, pair[1].supplier))
        confirmed = {
            position: await self._add_line((*order, position), line)
            for position, line in in_lock_order
        }
        lines = [confirmed[position] for position in sorted(confirmed)]
        total = sum(line.amount for line in lines) * (1 - discount) * (1 + tax + district_tax)
        total = total.quantize(CENT, ROUND_HALF_UP)
        return Confirmation(number, now, last, credit, discount, tax, district_tax, total, lines)

    async def _add_line(self, key: Row, wanted: Wanted) -> ConfirmedLine:
        """Take one line's stock, and store the line. `key` is (w, d, o, the line's number)."""
        item, supplier, quantity = wanted.item, wanted.supplier, wanted.quantity
        row = await self._one("select name, price, data from item where i = $1", (item,))
        if not row:  # TPC-C has some orders name an unknown item on purpose.
            raise self._psycopg.Rollback
        name, price, data = row
        left, stock_data, info = await self._one(TAKE_STOCK, (supplier, item, quantity, *key[:2]))
        await self._execute(
            "insert into order_line values ($1, $2, $3, $4, $5, $6, null, $7, $8, $9)",
            (*key, item, supplier, quantity, quantity * price, info),
        )
        # "B" is a brand name, and "G" generic.
        brand = "B" if "ORIGINAL" in data and "ORIGINAL" in stock_data else "G"
        return ConfirmedLine(item, name, left, brand, price, quantity * price)

    async def _payment(
        self, key: DistrictKey, home: DistrictKey, who: int | str, amount: Decimal
    ) -> Receipt:
        customer = await self._customer(home, who)
        _, _, customer_number = customer
        # A customer with bad credit gets this note of the payment in the column `data`.
        note = f"{customer_number} {home[1]} {home[0]} {key[1]} {key[0]} {amount}|"
        payment_number, now, *details = await self._one(CHARGE_CUSTOMER, (*customer, amount, note))
        district, district_address = await self._one(
            "update district set ytd = ytd + $3 where (w, d) = ($1, $2) returning name, address",
            (*key, amount),
        )
        warehouse, warehouse_address = await self._one(
            "update warehouse set ytd = ytd + $2 where w = $1 returning name, address",
            (key[0], amount),
        )
        await self._execute(
            "insert into history values ($1, $2, $3, $4, $5, $6, now(), $7, $8)",
            (*customer, payment_number, *key, amount, f"{warehouse}    {district}"),
        )
        return _receipt((customer_number, now, warehouse_address, district_address, *details))

    async def _order_status(self, key: DistrictKey, who: int | str) -> Status:
        customer = await self._customer(key, who)
        person = await self._one(
            "select c, concat_ws(' ', first, middle, last), balance from customer "
            "where (w, d, c) = ($1, $2, $3)",
            customer,
        )
        order = await self._one(
            "select o, entered, carrier from orders where (w, d, c) = ($1, $2, $3) "
            "order by o desc limit 1",
            customer,
        )
        lines = await self._all(
            "select item, supplier, quantity, amount, delivered from order_line "
            "where (w, d, o) = ($1, $2, $3) order by n",
            (*key, order[0]),
        )
        return Status(*person, *order, lines=[StatusLine(*line) for line in lines])

    async def _delivery(self, warehouse: int, carrier: int) -> dict[int, int]:
        # Let one delivery run at a time in a warehouse, since two would take the same oldest order.
        await self._execute("select pg_advisory_xact_lock($1)", (warehouse,))
        delivered: dict[int, int] = {}
        for district in DISTRICTS:
            for (number,) in await self._all(TAKE_OLDEST_ORDER, (warehouse, district)):
                order = warehouse, district, number
                (who,) = await self._one(
                    "update orders set carrier = $4 where (w, d, o) = ($1, $2, $3) returning c",
                    (*order, carrier),
                )
                amounts = await self._all(
                    "update order_line set delivered = now() where (w, d, o) = ($1, $2, $3) "
                    "returning amount",
                    order,
                )
                await self._execute(
                    "update customer set balance = balance + $4, delivery_count = delivery_count + 1 "
                    "where (w, d, c) = ($1, $2, $3)",
                    (warehouse, district, who, sum(amount for (amount,) in amounts)),
                )
                delivered[district] = number
        return delivered

    async def _stock_level(self, key: DistrictKey, threshold: int) -> int:
        (end,) = await self._one("select next_order from district where (w, d) = ($1, $2)", key)
        return (await self._one(COUNT_LOW_STOCK, (*key, end, threshold)))[0]
