"""yourplugin: a replicated store. README.md has the rules that a machine must follow."""

from dataclasses import dataclass, field
from datetime import datetime
from random import Random
from typing import Annotated

from diarchy.plugin import Machine, Refused, Step, command, query, serve

Count = Annotated[int, range(1, 1_000_001)]


@dataclass(frozen=True)
class Stock:
    count: int = 0
    changed: datetime | None = None


@dataclass
class Store(Machine):
    name = "yourplugin"
    version = "1"

    items: dict[str, Stock] = field(default_factory=dict)

    @command
    def add(self, item: str, count: Count) -> Stock:
        self.items[item] = Stock(self.stock(item).count + count, self.entry.when)
        return self.items[item]

    @command
    def take(self, item: str, count: Count) -> Stock:
        if count > self.stock(item).count:
            raise Refused("not enough in stock")
        return self.add(item, -count)

    @query
    def stock(self, item: str) -> Stock:
        return self.items.get(item, Stock())

    def invariant(self, last: Step | None) -> None:
        for item, stock in self.items.items():
            assert stock.count >= 0, f"there are {stock.count} of {item}"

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
