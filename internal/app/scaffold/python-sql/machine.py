"""yourplugin: a replicated store on SQLite. README.md has the rules that a machine must follow."""

from dataclasses import dataclass
from random import Random
from typing import Annotated

from diarchy.plugin import Refused, SqlMachine, Step, command, query, serve

Count = Annotated[int, range(1, 1_000_001)]


@dataclass(frozen=True)
class Stock:
    count: int = 0
    changed: str | None = None


class Store(SqlMachine):
    name = "yourplugin"
    version = "1"

    # To change the tables, add a step and raise the version. Never edit a step that has run.
    migrations = (
        """create table items (
            item    text primary key,
            count   integer not null check (count >= 0),
            changed text not null
        ) strict, without rowid""",
    )

    @command
    def add(self, item: str, count: Count) -> Stock:
        return self.put(item, self.stock(item).count + count)

    @command
    def take(self, item: str, count: Count) -> Stock:
        left = self.stock(item).count - count
        if left < 0:
            raise Refused("not enough in stock")
        return self.put(item, left)

    @query
    def stock(self, item: str) -> Stock:
        row = self.db.execute("select count, changed from items where item = ?", (item,)).fetchone()
        return Stock(*row) if row else Stock()

    def put(self, item: str, count: int) -> Stock:
        stock = Stock(count, self.entry.when.isoformat())
        self.db.execute(
            "insert into items (item, count, changed) values (?, ?, ?)"
            " on conflict do update set count = excluded.count, changed = excluded.changed",
            (item, stock.count, stock.changed),
        )
        return stock

    def invariant(self, last: Step | None) -> None:
        for item, count in self.db.execute("select item, count from items where count < 0 order by item"):
            raise AssertionError(f"there are {count} of {item}")

    def example_command(self, random: Random) -> object:
        item, count = f"item {random.randrange(10)}", random.randrange(20)
        examples = [
            {"add": {"item": item, "count": count}},
            {"take": {"item": item, "count": count}},
        ]
        return random.choice(examples)

    def example_query(self, random: Random) -> object:
        return {"stock": {"item": f"item {random.randrange(10)}"}}


if __name__ == "__main__":
    serve(Store)
