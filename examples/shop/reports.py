"""Copies each order to a reporting database, exactly once. Usage: reports.py FILE|postgresql://..."""

import os
import sqlite3
import sys
from collections.abc import Iterable
from typing import Any

import diarchy


class Reports:
    """The table `sales`, and the position of the last event in it. Both change in one transaction."""

    def __init__(self, location: str) -> None:
        self.db: Any
        if location.startswith(("postgresql://", "postgres://")):
            import psycopg

            self.db, self.placeholder = psycopg.connect(location, autocommit=True), "%s"
            self.execute("set idle_in_transaction_session_timeout = '10s'")  # a hung process must not keep its lock
            self.execute("begin; select pg_advisory_xact_lock(1)")  # two processes may create the tables at once
        else:
            self.db, self.placeholder = sqlite3.connect(location, isolation_level=None), "?"
            self.execute("pragma journal_mode = wal")  # readers must not block this process
            self.execute("begin immediate")
        self.execute(
            "create table if not exists sales (event text, id bigint, buyer text, item text, quantity int, cents bigint)"
        )
        self.execute("create table if not exists progress as select '' as event")
        self.execute("commit")

    def execute(self, sql: str, *values: object) -> Any:
        return self.db.execute(sql.replace("?", self.placeholder), values)

    def position(self) -> str:
        return str(self.execute("select event from progress").fetchone()[0])

    def move(self, old: str, new: str, events: Iterable[diarchy.ConsumedEvent] = ()) -> bool:
        """Moves the position forward over events, or back. Does nothing if another process has moved it first."""
        self.execute("begin")
        if not self.execute("update progress set event = ? where event = ?", new, old).rowcount:
            self.execute("rollback")
            return False
        if new < old:
            self.execute("delete from sales where event > ?", new)
        for event in events:
            order = event.json()
            row = [order[column] for column in ("id", "buyer", "item", "quantity", "cents")]
            self.execute("insert into sales values (?, ?, ?, ?, ?, ?)", event.id, *row)
        self.execute("commit")
        return True


def follow(shop: diarchy.Group, reports: Reports) -> None:
    for batch in shop.consume("reports", position=reports.position, undo=reports.move):
        if reports.move(batch.previous, batch.last, batch):
            batch.ack()


if __name__ == "__main__":
    with diarchy.Client.from_env() as client:
        follow(client.group(os.environ.get("SHOP_GROUP", "shop")), Reports(sys.argv[1]))
