import json
import unittest
from datetime import UTC, datetime

from reports import Reports

from diarchy import ConsumedEvent
from diarchy.plugin import Refused
from diarchy.plugin.testing import Replica
from machine import Shop


def ordered(id):
    order = {"id": id, "buyer": "ada", "item": "tea", "quantity": 1, "cents": 450}
    return ConsumedEvent(f"event-{id}", "ordered", json.dumps(order).encode(), datetime.now(UTC))


class ShopTest(unittest.TestCase):
    def test_sells_only_its_stock(self):
        replica, buy = Replica(Shop), {"buy": {"buyer": "ada", "item": "tea", "quantity": 60}}
        self.assertEqual(replica.propose(buy), 1)
        with self.assertRaisesRegex(Refused, "not in stock"):
            replica.propose(buy)
        replica.propose({"restock": {"item": "tea", "quantity": 20, "cents": 500}})
        self.assertEqual(replica.propose(buy), 2)
        self.assertEqual([order["cents"] for order in replica.query({"orders": {"buyer": "ada"}})], [30_000, 27_000])
        self.assertEqual([event.topic for event in replica.events], ["ordered"] * 2)

    def test_names(self):
        replica = Replica(Shop)
        # The last is a letter in Python 3.12, and unassigned in 3.11.
        for buyer in "山田\u3000太郎", "\u0639\u0644\u06cc\u200c\u0631\u0636\u0627", "Jean\u00a0Luc", "\U00031350":
            replica.propose({"buy": {"buyer": buyer, "item": "tea", "quantity": 1}})
            self.assertEqual(replica.query({"orders": {"buyer": buyer}})[0]["buyer"], buyer)
        for buyer in "a\0", "a\n", "\x85", "\ud800":
            with self.assertRaises(Refused):
                replica.propose(json.dumps({"buy": {"buyer": buyer, "item": "tea", "quantity": 1}}).encode())

    def test_finds_an_order_by_its_command(self):
        replica = Replica(Shop)
        replica.propose({"restock": {"item": "tea", "quantity": 1, "cents": 450}})
        replica.propose({"buy": {"buyer": "ada", "item": "tea", "quantity": 1}})
        self.assertEqual(replica.query({"order_of": {"buyer": "ada", "number": 2}})["id"], 1)
        self.assertIsNone(replica.query({"order_of": {"buyer": "ada", "number": 1}}))
        self.assertIsNone(replica.query({"order_of": {"buyer": "bo", "number": 2}}))

    def test_examples(self):
        Replica(Shop).run_examples(20)


class ReportsTest(unittest.TestCase):
    def setUp(self):
        self.reports = Reports(":memory:")
        self.addCleanup(self.reports.db.close)
        self.assertTrue(self.reports.move("", "event-2", [ordered(1), ordered(2)]))

    def stored(self):
        return self.reports.position(), [id for (id,) in self.reports.execute("select id from sales")]

    def test_a_replaced_process_changes_nothing(self):
        self.assertFalse(self.reports.move("", "event-1", [ordered(1)]))
        self.assertFalse(self.reports.move("event-1", ""))
        self.assertEqual(self.stored(), ("event-2", [1, 2]))

    def test_moving_back_deletes_later_sales(self):
        self.assertTrue(self.reports.move("event-2", "event-1"))
        self.assertEqual(self.stored(), ("event-1", [1]))
