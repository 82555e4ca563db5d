"""The stock and the orders, replicated in SQLite."""

import re
from dataclasses import dataclass
from random import Random
from typing import Annotated

from diarchy.plugin import Refused, SqlMachine, command, query, serve

Amount = Annotated[int, range(1, 1_000_001)]

# Control characters and lone surrogates. PostgreSQL rejects NUL, and one such event would hold up all reports.
# The ranges are spelled out, because str.isprintable and its kin depend on each Python's Unicode tables.
FORBIDDEN = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")

ORDER = "id, buyer, item, quantity, cents"


@dataclass(frozen=True)
class Order:
    id: int
    buyer: str
    item: str
    quantity: int
    cents: int


class Shop(SqlMachine):
    name = "shop"
    version = "2"
    queries_ignore_time = True

    migrations = (
        """
        create table items (name text primary key, stock integer not null, cents integer not null) strict;
        create table orders (
            id       integer primary key autoincrement,
            buyer    text not null,
            item     text not null references items,
            quantity integer not null,
            cents    integer not null
        ) strict;
        create index orders_of_buyer on orders (buyer);
        insert into items values ('tea', 100, 450);
        """,
        "alter table orders add column command integer",
    )

    @command
    def restock(self, item: str, quantity: Amount, cents: Amount) -> None:
        self.db.execute("insert or ignore into items values (?, 0, 0)", (item,))
        self.db.execute("update items set stock = stock + ?, cents = ? where name = ?", (quantity, cents, item))

    @command
    def buy(self, buyer: str, item: str, quantity: Amount) -> int:
        """Returns only the order's id, because a result of up to 32 bytes is kept as long as its idempotency key."""
        if FORBIDDEN.search(buyer + item):
            raise Refused("a name has a control character, or is not valid Unicode")
        stock, price = self.db.execute("select stock, cents from items where name = ?", (item,)).fetchone() or (0, 0)
        if stock < quantity:
            raise Refused("not in stock")
        self.db.execute("update items set stock = stock - ? where name = ?", (quantity, item))
        sql = f"insert into orders (buyer, item, quantity, cents, command) values (?, ?, ?, ?, ?) returning {ORDER}"
        order = Order(*self.db.execute(sql, (buyer, item, quantity, quantity * price, self.entry.index)).fetchone())
        self.emit("ordered", order)
        return order.id

    @query
    def orders(self, buyer: str) -> list[Order]:
        rows = self.db.execute(f"select {ORDER} from orders where buyer = ? order by id desc limit 100", (buyer,))
        return [Order(*row) for row in rows]

    @query
    def order_of(self, buyer: str, number: int) -> Order | None:
        """The order that the command with this number has placed."""
        row = self.db.execute(f"select {ORDER} from orders where buyer = ? and command = ?", (buyer, number)).fetchone()
        return Order(*row) if row else None

    def example_command(self, random: Random) -> object:
        goods = {"item": random.choice(["tea", "coffee"]), "quantity": random.randint(1, 9)}
        return random.choice([{"buy": {"buyer": "ada", **goods}}, {"restock": {**goods, "cents": 450}}])

    def example_query(self, random: Random) -> object:
        return {"orders": {"buyer": "ada"}}


if __name__ == "__main__":
    serve(Shop)
