"""What only Python has in SqlMachine. The suite in sdks/pluginsuite has what all languages share."""

import contextlib
import functools
import gc
import sqlite3
import subprocess
import sys
import tempfile
import unittest
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from unittest import mock
from uuid import UUID, uuid4

from diarchy.plugin import NotDeterministic, Refused, SqlMachine, Timers, command
from diarchy.plugin._sql import checkpoints
from diarchy.plugin.testing import Replica


@dataclass
class Hold:
    id: UUID


def doing(work, **members):
    """A replica whose every command and query calls a function with the machine."""
    steps = ["create table t (v unique); insert into t values (1), (2)"]
    members = {"name": "m", "migrations": steps, "on_command": lambda self, _: work(self), **members}
    return Replica(type("M", (SqlMachine,), {"on_query": members["on_command"], **members}))


def values(replica):
    return [v for (v,) in replica.machine.db.execute("select v from t order by v")]


class SqlMachineTest(unittest.TestCase):
    def test_a_test_gets_the_exception_after_the_rollback(self):
        replica = doing(lambda m: m.db.execute("delete from t") and 1 / 0)
        for _ in range(2):
            self.assertRaises(ZeroDivisionError, replica.propose, {})
        self.assertEqual(values(replica), [1, 2])

    def test_a_constraint_is_a_refusal_and_so_is_one_that_is_returned(self):
        for work in (
            lambda m: m.db.execute("insert into t values (3), (1)"),
            lambda m: m.db.execute("delete from t") and Refused("no"),
        ):
            replica = doing(work)
            self.assertRaises(Refused, replica.propose, {})
            self.assertEqual(values(replica), [1, 2])

    def test_statements_leave_nothing_behind(self):
        def work(m):
            for _ in range(1000):
                m.db.execute("select v from t").fetchone()

        replica = doing(work)

        def objects():
            replica.propose({})
            replica.query({})
            gc.collect()
            return len(gc.get_objects())

        before = objects()
        self.assertLess(objects() - before, 500)

    def test_a_script_does_not_commit(self):
        def work(m):
            m.db.executescript("delete from t; insert into t values ('a;b')")
            m.db.executemany("insert into t values (?)", [(5,), (6,)])
            raise Refused(str(m.db.execute("select v from t order by v").fetchall()))

        replica = doing(work)
        self.assertRaisesRegex(Refused, r"5.*6.*a;b", replica.propose, {})
        self.assertEqual(values(replica), [1, 2])

    def test_the_connection_and_the_machine_keep_nothing(self):
        for work in (
            lambda m: m.db.commit(),
            lambda m: m.db.rollback(),
            lambda m: m.db.close(),
            lambda m: m.db.total_changes,
            lambda m: m.db.set_authorizer(None),
            lambda m: m.db.create_function("f", 0, int),
            lambda m: m.db.cursor().executescript("commit"),
            lambda m: setattr(m.db, "isolation_level", None),
            lambda m: setattr(m, "count", 1),
            lambda m: uuid4(),
        ):
            self.assertRaises(NotDeterministic, doing(work).propose, {})

    def test_the_twin_finds_what_is_outside_the_database(self):
        def remember(m):
            m.seen.append(1)
            return len(m.seen)

        replica = doing(remember, __init__=lambda self: setattr(self, "seen", []))
        replica.propose({})
        self.assertRaisesRegex(AssertionError, "answers differently", replica.propose, {})

    def test_the_twin_finds_an_unordered_query(self):
        self.assertRaisesRegex(
            AssertionError, "differently", doing(lambda m: m.db.execute("select v from t").fetchall()).propose, {}
        )

    def test_rows_have_the_factory_of_the_class(self):
        replica = doing(lambda m: [dict(row) for row in m.db.execute("select v from t order by v")], row_factory=sqlite3.Row)
        self.assertEqual([replica.propose({}), replica.query()], [[{"v": 1}, {"v": 2}]] * 2)

    def test_a_timers_value_has_the_type_of_its_parameter(self):
        def on_timer(self, key: str, value: Hold) -> None:
            self.emit(key, value.id.version)

        replica = doing(lambda m: m.timers.set("k", timedelta(seconds=1), Hold(m.entry.id)), on_timer=on_timer)
        replica.propose({})
        self.assertEqual([(key, type(value)) for _, key, value in replica.machine.timers], [("k", Hold)])
        replica.advance(timedelta(seconds=2))
        self.assertEqual([event.data for event in replica.events], [b"7"])
        self.assertRaises(ValueError, doing(lambda m: m.timers.set("k", timedelta(), 5), on_timer=on_timer).propose, {})
        self.assertRaisesRegex(TypeError, "on_timer", doing(lambda m: m.timers.set("k", timedelta())).propose, {})

    def test_a_fault_in_executemany_stays_if_it_is_caught(self):
        def work(m):
            def parameters():
                raise OSError(5, "the disk")
                yield

            with contextlib.suppress(OSError):
                m.db.cursor().executemany("insert into t values (?)", parameters())
            return 1

        self.assertRaisesRegex(OSError, "the disk", doing(work).propose, {})

    def test_no_checkpoint_copies_from_a_wal_that_has_started_anew_under_it(self):
        """A commit lands just before each checkpoint. The first finds a WAL that is all copied, and so starts it anew."""
        path = Path(self.enterContext(tempfile.TemporaryDirectory()), "state.db")
        writer = self.enterContext(contextlib.closing(checkpoints.connect(path)))
        writer.executescript("pragma journal_mode = wal; create table diarchy_size (v); pragma wal_checkpoint")
        salt, seen = lambda: Path(f"{path}-wal").read_bytes()[16:24], []

        class Overtaken(sqlite3.Connection):
            def execute(self, sql):
                if "wal_checkpoint" not in sql:
                    return super().execute(sql)
                before = salt()
                writer.execute("insert into diarchy_size values (zeroblob(?))", (0 if seen else 3_000_000,))
                row = super().execute(sql).fetchone()
                seen.append((salt() != before, row[2] > 0))
                return mock.Mock(fetchone=lambda: row)

        keeper = checkpoints.Checkpoints(path, writer.execute)
        self.addCleanup(keeper.close)
        with mock.patch.object(checkpoints, "connect", functools.partial(checkpoints.connect, factory=Overtaken)):
            keeper._catch_up()
        self.assertIsNone(keeper._error)
        self.assertEqual(seen, [(True, False), (False, True), (False, True)], "(has started anew, has copied)")

    def test_mistakes_in_the_class_show_at_the_start(self):
        @dataclass
        class WithField(SqlMachine):
            name = "m"
            count: int = 0

        self.assertRaisesRegex(TypeError, "count would be neither", Replica, WithField)
        for members, text in (
            ({"due": Timers()}, "due would be neither"),
            ({"migrate": lambda *_: None}, "must not have migrate"),
            ({"migrations": "create table t (v)"}, "list of steps"),
            ({"calls": command(lambda self: None)}, "hides a part"),
        ):
            self.assertRaisesRegex(TypeError, text, doing, None, **members)

    def test_replica_lets_a_command_pass_a_late_timer(self):
        def work(machine):
            if machine.entry.index == 1:
                machine.timers.set("a", timedelta(seconds=1), late=True)
            return len(machine.timers)

        replica = doing(work, on_timer=lambda self, key, value: None)
        replica.propose(b"")
        replica.time += 2 * 10**9
        self.assertEqual(replica.propose(b""), 1)
        replica.advance(timedelta())
        self.assertEqual(replica.propose(b""), 0)

    def test_a_machine_in_memory_needs_no_sqlite(self):
        code = "import sys; sys.modules['sqlite3'] = None; import diarchy.plugin, diarchy.plugin.testing"
        subprocess.run([sys.executable, "-c", code], check=True)
