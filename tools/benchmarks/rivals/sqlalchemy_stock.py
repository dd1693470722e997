"""The model of load/stock_model.py in PostgreSQL, through SQLAlchemy's ORM and psycopg.

The classes are mapped imperatively, which SQLAlchemy offers for a model that must not import it. A
command has its own session. It loads and locks the product and all its batches in one statement, so
it never has to be repeated. It loads at most one line. The server has its default settings, and syncs
each commit.

Importing this module needs SQLAlchemy, and changes the model's classes in this process.
"""

from importlib import import_module
from typing import Any

from ..load.stock_model import Batch, Line, Product

sql: Any = import_module("sqlalchemy")
orm: Any = import_module("sqlalchemy.orm")

TABLES = sql.MetaData()
PRODUCTS = sql.Table(
    "products",
    TABLES,
    sql.Column("id", sql.Integer, primary_key=True, autoincrement=False),
    sql.Column("sold", sql.BigInteger),
)
BATCHES = sql.Table(
    "batches",
    TABLES,
    sql.Column("id", sql.Integer, primary_key=True),
    sql.Column("product_id", sql.ForeignKey("products.id"), index=True),
    sql.Column("number", sql.Integer),
    sql.Column("left", sql.BigInteger),
)
LINES = sql.Table(
    "lines",
    TABLES,
    sql.Column("number", sql.BigInteger, primary_key=True, autoincrement=False),
    sql.Column("quantity", sql.Integer),
    sql.Column("batch_id", sql.ForeignKey("batches.id"), index=True),
)


class StoredLines:
    """Takes the role of a product's dict of lines, which a relationship would load as a whole. The
    benchmark never gives two lines the same number, even in different products."""

    def __init__(self, session: Any) -> None:
        self._session = session

    def __setitem__(self, number: int, line: Line) -> None:
        self._session.add(line)

    def pop(self, number: int) -> Line:
        """Load a line, and delete it when the session commits."""
        line = self._session.get(Line, number)
        self._session.delete(line)
        return line


def _map_model() -> None:
    mapping = orm.registry(metadata=TABLES)
    batches = orm.relationship(Batch, order_by=BATCHES.c.number, lazy="joined", innerjoin=True)
    mapping.map_imperatively(Line, LINES, properties={"batch": orm.relationship(Batch)})
    mapping.map_imperatively(Batch, BATCHES)
    mapping.map_imperatively(Product, PRODUCTS, properties={"batches": batches})


_map_model()


class Store:
    """One client's connection to the server."""

    def __init__(self, address: str) -> None:
        self._engine = sql.create_engine(address.replace("postgresql:", "postgresql+psycopg:"))
        self._sessions = orm.sessionmaker(self._engine, autoflush=False)
        self.conflicts = 0

    def create(self, product: int) -> None:
        """Store a new product, and create the tables if it is the first."""
        TABLES.create_all(self._engine)
        new: Any = Product()
        new.id = product
        with self._sessions.begin() as session:
            session.add(new)

    def call(self, product: int, method: str, *arguments: int) -> Any:
        """Call a product's method in a transaction that holds the locks of its rows."""
        with self._sessions.begin() as session:
            loaded = session.get(Product, product, with_for_update=True)
            loaded.lines = StoredLines(session)
            return getattr(loaded, method)(*arguments)

    def totals(self, product: int) -> tuple[int, int]:
        """Read a product's totals."""
        return self.call(product, "totals")
