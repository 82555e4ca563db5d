"""Long collections are written in parts, and some after their capture. Their bytes are those of a state written at once."""

import enum
import io
import json
import threading
import tracemalloc
import unittest
from collections import deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from types import SimpleNamespace
from typing import Any, NamedTuple, TypedDict
from uuid import UUID

from diarchy.plugin import Machine, _codec, _handover
from diarchy.plugin._capture import PART_LENGTH
from diarchy.plugin._runner import Runner
from diarchy.plugin._service import Service

LONG = 2 * PART_LENGTH + 1
EPOCH = datetime.fromtimestamp(0, UTC)


class Colour(enum.Enum):
    RED = "red"


@dataclass(frozen=True)
class Stock:
    count: int
    changed: datetime | None = None
    colour: Colour = Colour.RED


@dataclass(frozen=True, slots=True)
class Shelf:
    stocks: tuple[Stock, ...]
    below: "Shelf | None" = None


@dataclass
class Order:
    count: int


@dataclass(frozen=True)
class Basket:
    counts: list[int]


@dataclass(frozen=True, kw_only=True)
class Named:
    price: float


class Pair(NamedTuple):
    order: Order
    price: Decimal


class Row(TypedDict):
    count: int


class Zone(tzinfo):
    def utcoffset(self, _):
        return timedelta(0)


def holding(hint, value):
    fields = [("before", str, "é"), ("value", hint, field(default_factory=lambda: value)), ("after", float, 0.5)]
    return make_dataclass("M", fields, bases=(Machine,), namespace={"name": "m"})()


def at_once(machine, seen):
    return json.dumps(_codec.record(type(machine), {}, {})(machine, seen), separators=(",", ":")).encode()


def stock(i):
    return Stock(i, datetime.fromtimestamp(i / 7, UTC if i % 2 else timezone(timedelta(hours=1))))


# A type of elements, how to make one, and how to change one.
ELEMENTS = [
    (Stock, stock, None),
    (Stock | None, lambda i: Stock(i, EPOCH if i % 3 else None) if i % 5 else None, None),
    (datetime, lambda i: datetime.min.replace(tzinfo=UTC) + timedelta(i * 4001, i * 107, i % 3 * i * 601), None),
    (Named, lambda i: Named(price=i if i % 2 else i / 7), None),
    (Shelf, lambda i: Shelf((stock(i),), Shelf(())), None),
    (int | str | None, lambda i: [i, f"\udc80{i}", None][i % 3], None),
    (Order, Order, lambda order: setattr(order, "count", -1)),
    (Order | int, Order, lambda order: setattr(order, "count", -1)),
    (Basket, lambda i: Basket([i]), lambda basket: basket.counts.clear()),
    (Pair, lambda i: Pair(Order(i), Decimal(i)), lambda pair: setattr(pair.order, "count", -1)),
    (tuple[int, list[int]], lambda i: (i, [i]), lambda pair: pair[1].clear()),
    (Row, lambda i: {"count": i}, lambda row: row.update(count=-1)),
    (Any, lambda i: [i], list.clear),
]


class CaptureTest(unittest.TestCase):
    def test_later_changes_do_not_reach_a_snapshot(self):
        for element, make, change in ELEMENTS:
            for length in (PART_LENGTH, 2 * PART_LENGTH, LONG):
                for hint, collect in (
                    (list[element], list),
                    (deque[element], deque),
                    (dict[int, element], lambda values: dict(enumerate(values))),
                    (dict[UUID, element], lambda values: {UUID(int=10**6 - i): each for i, each in enumerate(values)}),
                ):
                    values = [make(i) for i in range(length)]
                    machine = holding(hint, collect(values))
                    expected, parts = at_once(machine, set()), Runner(machine).snapshot()
                    if change:
                        change(values[-1])
                    machine.value.clear()
                    machine.after = 1.5
                    self.assertEqual(b"".join(parts), expected, hint)

    def test_a_long_collection_is_read_as_its_elements_are(self):
        for element, make, _ in ELEMENTS:
            for hint, collect in ((deque[element], deque), (dict[int, element], lambda values: dict(enumerate(values)))):
                value = collect(make(i) for i in range(LONG))
                machine = holding(hint, None)
                machine.restore(io.BytesIO(holding(hint, value).snapshot()), "1")
                self.assertEqual(repr(machine.value), repr(value), hint)

    def test_objects_may_lack_fields_or_have_them_in_another_order(self):
        for written, expected in (
            ([{"count": 1}] * LONG, [Stock(1)] * LONG),
            ([{"count": 1, "colour": "red"}] * LONG, [Stock(1)] * LONG),
            ([{"changed": None, "count": 1}] * LONG, [Stock(1)] * LONG),
            ([{"count": 1}, {"count": 2, "changed": "1970-01-01T00:00Z"}] * LONG, [Stock(1), Stock(2, EPOCH)] * LONG),
        ):
            machine = holding(list[Stock], [])
            machine.restore(io.BytesIO(json.dumps({"value": written}).encode()), "1")
            self.assertEqual(machine.value, expected)

    def test_a_misfit_in_a_snapshot_has_its_path(self):
        usual = {"count": 1, "changed": EPOCH.isoformat()}
        for odd, text in (
            ({**usual, "count": True}, ".count: expected an integer"),
            ({**usual, "changed": "noon"}, ".changed: expected a datetime"),
            ({**usual, "size": 1}, ": there is no field"),
            ({}, ': the field "count" is missing'),
            (["count", "changed"], ": expected an object"),
        ):
            for before in (2 * PART_LENGTH, LONG):
                snapshot = io.BytesIO(json.dumps({"value": [*[usual] * before, odd]}).encode())
                self.assertRaisesRegex(ValueError, f"value.{before}{text}", holding(list[Stock], []).restore, snapshot, "1")

    def test_the_format(self):
        machine = holding(dict[str, Stock], {f"é{i}": stock(1) for i in range(LONG)})
        entry = '"\\u00e9%d":{"count":1,"changed":"1970-01-01T00:00:00.142857+00:00","colour":"red"}'
        expected = '{"before":"\\u00e9","value":{' + ",".join(entry % i for i in range(LONG)) + '},"after":0.5}'
        self.assertEqual(machine.snapshot().decode(), expected)

    def test_a_misfit_has_its_path_and_passes_in_an_upgrade(self):
        order, noted = Order(1), Order(1)
        noted.note = "undeclared"
        for hint, value, text in (
            (list[Stock], [*map(stock, range(LONG)), Stock("1")], f"value.{LONG}.count: is a str"),
            (dict[int, int], {**dict.fromkeys(range(LONG), 0), "a": 0}, "value.a: is a str"),
            (list[Order], [order, *map(Order, range(LONG)), order], f"value.{LONG + 1}: is in the state twice"),
            (list[Order], [order, order, *map(Order, range(LONG))], "value.1: is in the state twice"),
            (list[Order], [noted, *map(Order, range(LONG))], "value.0: there is no field"),
            (list[datetime], [EPOCH.replace(tzinfo=Zone())] * LONG, "value.0: would lose the rules"),
            (deque[int], deque(range(LONG), LONG), "value: would lose its maxlen"),
            (list[int], tuple(range(LONG)), "value: is a tuple"),
        ):
            machine = holding(hint, value)
            with self.assertRaisesRegex(_codec.Misfit, "^" + text):
                b"".join(Runner(machine).snapshot())
            with _handover.during(True):
                parts = Runner(machine).snapshot()
            self.assertEqual(b"".join(parts), at_once(machine, _codec.Lenient()))

    def test_later_changes_do_not_reach_a_misfit_in_an_upgrade(self):
        machine = holding(list[tuple[int, ...]], [[1] for _ in range(LONG)])
        with _handover.during(True):
            expected, parts = at_once(machine, _codec.Lenient()), Runner(machine).snapshot()
        machine.value[0].clear()
        self.assertEqual(b"".join(parts), expected)

    def test_a_misfit_after_the_capture_leaves_the_machine_intact(self):
        service = Service.__new__(Service)
        service._lock, service._runner = threading.Lock(), Runner(holding(list[int], [*range(LONG), "1"]))
        first, *_, last = service.Snapshot(SimpleNamespace(handover=False, pages=False))
        self.assertTrue(first.captured and last.intact and last.HasField("failure"))

    def test_a_long_collection_that_is_there_twice_is_refused(self):
        kind = make_dataclass("M", [("a", list[int]), ("b", list[int])], bases=(Machine,))
        numbers = [0] * LONG
        self.assertRaisesRegex(_codec.Misfit, "^b: is in the state twice", kind(numbers, numbers).snapshot)

    def test_constant_elements_are_not_written_at_the_capture(self):
        runner = Runner(holding(list[Stock], [stock(1)] * 10 * LONG))
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        parts = runner.snapshot()
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        self.assertLess(peak, len(b"".join(parts)) / 4)
