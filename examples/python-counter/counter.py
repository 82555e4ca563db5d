#!/usr/bin/python3
"""The machine of examples/counter in Python. It counts things by name."""

import json

import diarchy

LIMIT = 1 << 63  # totals have 64 bits, like those of the Go machine


class Counter(diarchy.Machine):
    name = "counter"
    version = "1"

    def __init__(self):
        self.totals, self.size = {}, 0

    def apply(self, command):
        """Adds to a counter. A command is {"name": "apples", "by": 3}."""
        try:
            add = json.loads(command.data)
            name, by = add["name"], add["by"]
        except (ValueError, KeyError, TypeError, RecursionError):
            name, by = None, None
        if type(name) is not str or type(by) is not int:
            raise diarchy.Refused('expected {"name": "what to count", "by": a whole number}')
        if not name:
            raise diarchy.Refused("a counter needs a name")
        total = self.totals.get(name, 0) + by
        if not -LIMIT <= total < LIMIT:
            raise diarchy.Refused("the total does not fit into 64 bits")
        size = self.size if name in self.totals else self.size + size_of(name)
        diarchy.check_quota(command, self.size, size)
        self.totals[name], self.size = total, size
        return encode({"name": name, "total": total})

    def query(self, query):
        """Returns the total of one counter, or all totals if the query is empty."""
        if not query.data:
            return encode(self.totals)
        name = query.data.decode(errors="replace")
        if name not in self.totals:
            raise diarchy.Refused("unknown counter %r" % name)
        return encode({"name": name, "total": self.totals[name]})

    def snapshot(self):
        return encode(self.totals)

    def restore(self, state):
        self.totals = json.loads(state)
        self.size = sum(map(size_of, self.totals))


def size_of(name):
    """Returns how many bytes a counter takes of the group's quota."""
    return len(encode(name)) + 8


def encode(value):
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


if __name__ == "__main__":
    diarchy.serve(Counter())
