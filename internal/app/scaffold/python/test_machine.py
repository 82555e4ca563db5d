import unittest

from diarchy.plugin import Refused
from diarchy.plugin.testing import Replica
from machine import Store


class StoreTest(unittest.TestCase):
    def test_takes_only_what_is_there(self):
        replica = Replica(Store)
        replica.propose({"add": {"item": "apples", "count": 3}})
        with self.assertRaisesRegex(Refused, "not enough"):
            replica.propose({"take": {"item": "apples", "count": 4}})
        replica.propose({"take": {"item": "apples", "count": 2}})
        self.assertEqual(replica.query({"stock": {"item": "apples"}})["count"], 1)

    def test_examples_keep_the_invariant_and_survive_snapshots(self):
        Replica(Store).run_examples()
