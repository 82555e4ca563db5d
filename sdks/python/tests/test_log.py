import contextlib
import io
import json
import unittest

from diarchy.plugin._service import log


class LogTest(unittest.TestCase):
    def test_a_long_message_leaves_the_frames_and_the_cause(self):
        out = io.StringIO()
        try:
            raise ValueError("\U0001f600" * 100_000) from KeyError("the cause")
        except ValueError as error:
            error.add_note("a note")
            with contextlib.redirect_stderr(out):
                log("it has failed", error)
        self.assertLess(len(out.getvalue()), 64 << 10)
        record = json.loads(out.getvalue())
        self.assertTrue(record["msg"].startswith("it has failed: ValueError: "))
        self.assertIn("KeyError: 'the cause'", record["stack"])
        self.assertIn("in test_a_long_message", record["stack"])
