import unittest
from datetime import timedelta

from diarchy.plugin.testing import Replica
from machine import Queue

TAKE = {"take": {}}


class QueueTest(unittest.TestCase):
    def test_job_passes_from_worker_to_worker_and_dies(self):
        replica = Replica(Queue)
        gone, slow, dying = (replica.send(TAKE, caller) for caller in ("gone", "slow", "dying"))
        replica.give_up(gone)
        replica.propose({"put": {"body": "a", "tries": 2}})
        replica.give_up(slow)  # too late, so it keeps the job
        self.assertEqual(slow.result()["attempt"], 1)
        replica.advance(timedelta(seconds=29))
        self.assertTrue(dying.waiting)
        replica.advance(timedelta(seconds=1))
        self.assertEqual(dying.result()["reason"], "timed out")
        replica.end("dying")
        self.assertEqual([event.topic for event in replica.events], ["ready", "taken", "ready", "taken", "dead"])

    def test_examples(self):
        Replica(Queue, quota=2000).run_examples(500)
