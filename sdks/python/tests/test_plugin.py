import contextlib
import enum
import functools
import io
import itertools
import json
import logging
import random
import secrets
import signal
import sys
import time
import unittest
import uuid
from collections import defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from time import time_ns
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict
from unittest import mock

from diarchy._pb import fsm_pb2 as pb
from diarchy.plugin import Calls, Machine, NotDeterministic, Refused, Timers, _codec, _server, command
from diarchy.plugin._service import Service
from diarchy.plugin.testing import Replica


class Colour(enum.Enum):
    RED = "red"


class Right(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass
class Tree:
    branches: list["Tree"]


@dataclass
class Bush:
    branches: list["Tree"]


class Seat(NamedTuple):
    row: int
    held: timedelta = timedelta()


class Order(TypedDict):
    seat: Seat
    next: NotRequired["Order"]


def holding(hint, value=None, **methods):
    """A machine with one field, x."""
    fields = [("x", hint, field(default_factory=value if callable(value) else lambda: value))]
    return make_dataclass("M", fields, bases=(Machine,), namespace={"name": "m", "__module__": __name__, **methods})


def in_command(function):
    return Replica(holding(int, 0, on_command=lambda self, data: function(self))).propose("")


class SnapshotTest(unittest.TestCase):
    def test_restores_values_with_their_types_and_order(self):
        for hint, value in [
            (dict[int, bytes], {9: b"\xff", -1: b""}),
            (tuple[float, float, float, int], (1, -0.0, float("inf"), 1 << 99)),
            (deque[tuple[str, ...]], deque([(), ("\udcff", "ü")])),
            (list[Colour | None], [None, Colour.RED]),
            (tuple[datetime, date, Decimal, uuid.UUID], (datetime.now(UTC), date.today(), Decimal("1.10"), uuid.uuid4())),
            (Tree, Tree([Tree([])])),
            (list[timedelta], [timedelta(), timedelta(seconds=100), timedelta(microseconds=-10), timedelta.max, timedelta.min]),
            (Order, {"next": {"seat": Seat(2)}, "seat": Seat(1, timedelta(days=1))}),
            (list[Tree | Bush | None], [Bush([]), None, Tree([])]),
            (list[Colour | uuid.UUID | str | float | int], ["red", Colour.RED, "0" * 32, uuid.UUID(int=0), "a", 1, 1.0]),
            (list[list[date] | list[str] | dict[str, int]], [["2026-01-05"], [date(2026, 1, 5)], {"list[str]": 1}]),
            (dict[uuid.UUID, dict[date, dict[Colour, int]]], {uuid.uuid4(): {date.max: {Colour.RED: 1}}}),
            (dict[Right, list[Right | int]], {Right.READ | Right.WRITE: [Right(0), Right.READ, ~Right.READ, 3]}),
            (dict[signal.Signals, int], {signal.SIGINT: 1}),
            (Any, {"b": [1, None], "a": {}}),
        ]:
            with self.subTest(hint):
                restored = holding(hint)()
                restored.restore(io.BytesIO(holding(hint, value)().snapshot()), "1")
                self.assertEqual(repr(restored.x), repr(value))

    def test_refuses_what_a_restore_would_change(self):
        for hint, value, why in [
            (list[list[int]], [[]] * 2, "x.1: is in the state twice"),
            (dict[str, int], defaultdict(int), "defaultdict"),
            (dict[str, int], {1: 1}, "x.1: is a int"),
            (deque[int], deque(maxlen=2), "maxlen"),
            (Any, [(1,)], "tuple"),
            (list[list[int] | str], [[]] * 2, "x.1: is in the state twice"),
            (int | str, 1.5, "fits none of the types int, str"),
            (Seat, (1, timedelta()), "declared as Seat"),
            (Right, 3, "declared as Right"),
            (bits := enum.IntFlag("Bits", "A B"), bits(4), "flags of Bits"),
            (Order, {}, '"seat" is missing'),
            (dict[date, int], {"2026-01-05": 1}, "declared as date"),
        ]:
            with self.subTest(why), self.assertRaisesRegex(ValueError, why):
                holding(hint, value)().snapshot()

    def test_refuses_a_wrong_class_at_the_start(self):
        for machine, why in [
            (holding(set[int]), "M.x.*use a dict"),
            (holding(list[Timers[int]]), "field of the machine"),
            (holding(Timers[int], Timers), "on_timer"),
            (holding(int, items={}), "M.items belongs to the class"),
            (holding(int, name=""), "needs a name"),
            (holding(int, go=command(lambda self, n: 0)), "n must be"),
            (holding(int, answer=command(lambda self: 0)), "hides"),
            (type("M", (Machine,), {"name": "m"}), "@dataclass"),
        ]:
            with self.subTest(why), self.assertRaisesRegex(TypeError, why):
                Replica(machine)

    def test_caches_follow_a_restore(self):
        kind = holding(
            int,
            0,
            __post_init__=lambda m: setattr(m, "_read", lambda: m.x),
            _lazy=functools.cached_property(lambda m: m.x),
            on_open=lambda m, *_: setattr(m, "_opened", True),
        )
        machine = Replica(kind).machine
        for x in (5, 7):
            machine.restore(io.BytesIO(b'{"x":%d}' % x), "1")
            self.assertEqual((machine._lazy, machine._opened), (x, True))
        machine.x = 8
        self.assertEqual(machine._read(), 8)

    def test_renamed_field_needs_a_migration(self):
        with self.assertRaisesRegex(ValueError, 'no field "old"'):
            holding(int, 0, version="2")().restore(io.BytesIO(b'{"old":7}'), "1")
        machine = holding(int, 0, version="2", migrate=lambda self, state, version: state.update(x=state.pop("old")))()
        machine.restore(io.BytesIO(b'{"old":7}'), "1")
        self.assertEqual(machine.x, 7)

    def test_an_upgrade_gets_what_does_not_fit_as_it_is(self):
        extended = Tree([])
        extended.age = 3
        for hint, value, written in [
            (dict[str, int], {"a": 1, "b": 1.5}, b'{"a":1,"b":1.5}'),
            (list[date], [date(2026, 1, 5), None, "soon"], b'["2026-01-05",null,"soon"]'),
            (list[list[int]], [[1]] * 2, b"[[1],[1]]"),
            (dict[str, int], defaultdict(int, a=1), b'{"a":1}'),
            (list[int], [{"b", "a"}, Decimal("1.10"), Tree([])], b'[["a","b"],"1.10",{"branches":[]}]'),
            (Tree, extended, b'{"branches":[],"age":3}'),
        ]:
            with self.subTest(written), contextlib.redirect_stderr(io.StringIO()):
                service = Service(holding(hint, value)())
                handed = b"".join(reply.chunk for reply in service.Snapshot(pb.SnapshotRequest(handover=True)))
                self.assertEqual(handed, b'{"x":%s}' % written)
                (refusal,) = service.Snapshot(pb.SnapshotRequest())
                self.assertTrue(refusal.intact and "x" in refusal.failure.message, refusal)
        with contextlib.redirect_stderr(io.StringIO()):
            (refusal,) = Service(holding(list[int], [object()])()).Snapshot(pb.SnapshotRequest(handover=True))
        self.assertIn("x.0: is a object", refusal.failure.message)

    def test_an_upgrade_drops_only_unknown_fields_that_it_names(self):
        def restored(*drop):
            machine, data = holding(list[Tree], list)(), b'{"x":[{"branches":[],"age":3}],"sales":1}'
            info = pb.SnapshotInfo(version="2", drop_fields=drop)
            Service(machine).Restore([pb.RestoreRequest(info=info, chunk=data, end=True, size=len(data))])
            return machine.x

        for drop in (["*"], ["age", "sales", "x"], ["x.*.age", "sales.*"]):
            self.assertEqual(restored(*drop), [Tree([])])
        for drop, kept in (([], "sales"), (["sales"], "age")):
            with self.assertRaisesRegex(ValueError, f'no field "{kept}".*--drop-field'):
                restored(*drop)


class CommandTest(unittest.TestCase):
    def test_bad_input_is_refused(self):
        @command
        def go(self, n: Annotated[int, range(3)], more: Any = None, at: datetime | None = None, kind: Literal[1] = 1):
            return n

        @command
        def pay(self, amount: Decimal):
            return amount + 1

        replica = Replica(holding(int, 0, go=go, pay=pay))
        self.assertEqual(replica.propose({"pay": {"amount": "0.10"}}), "1.10")
        self.assertEqual(replica.propose({"go": {"n": 2}}), 2)
        odd = ["NaN", "1e999", "9" * 30, "9" * 5000, '"\\ud800"', '{"\\ud800":1}', "[" * 99 + "]" * 99, "[" * 99999]
        for data, why in [
            *(('{"go":{"n":1,"more":' + text + "}}", "expected JSON") for text in odd),
            (b"\xff", "expected JSON"),
            ({"snapshot": {}}, "one of the fields go"),
            ({"go": []}, "go: expected an object"),
            ({"go": {}}, '"n" is missing'),
            ({"go": {"n": True}}, "go.n: expected an integer"),
            ({"go": {"n": 3}}, "from 0 to 2"),
            ({"go": {"n": 1, "m": 1}}, 'no field "m"'),
            ({"go": {"n": 1, "at": "soon"}}, "expected a datetime"),
            ({"go": {"n": 1, "at": "2026-01-05T09:30"}}, "with its zone"),
            ({"go": {"n": 1, "at": "0001-01-01T00:00+01:00"}}, "in the years"),
            ({"pay": {"amount": "1e9999999"}}, "with an exponent"),
            ({"go": {"n": 1, "kind": True}}, "one of 1"),
        ]:
            with self.subTest(str(data)[:40]), self.assertRaisesRegex(Refused, why):
                replica.propose(data)

    def test_arguments_and_answers_of_the_states_types(self):
        @command
        def go(self, order: Order, plant: Tree | Bush | int = 0):
            return {Colour.RED: order["seat"], date.min: type(plant).__name__}

        replica = Replica(holding(int, 0, go=go))
        for sent, seat, plant in [
            ({"order": {"seat": [1, "P1DT1M0.5S"]}, "plant": {"branches": []}}, [1, "PT86460.5S"], "Tree"),
            ({"order": {"seat": {"row": 1}}, "plant": {"Bush": {"branches": []}}}, [1, "PT0S"], "Bush"),
        ]:
            self.assertEqual(replica.propose({"go": sent}), {"red": seat, "0001-01-01": plant})
        for held in ("P", "PT", "P1M", "90", "P999999D", "P" + "9" * 20 + "D"):
            self.assertRaisesRegex(Refused, "held: expected a duration", replica.propose, {"go": {"order": {"seat": [1, held]}}})

    def test_nothing_has_nan(self):
        nan = {"mean": [float("nan")], "most": float("inf")}
        self.assertRaisesRegex(Refused, "was executed, but .* NaN", in_command, lambda _: nan)
        replica = Replica(
            holding(Calls, Calls, on_command=lambda m, data: m.answer(m.x.pop(), nan) or m.emit("", nan) if data else m.x.wait())
        )
        call = replica.send("")
        replica.propose("answer")
        self.assertRaisesRegex(Refused, "NaN", call.result)
        self.assertEqual(replica.events[0].data, b'{"mean":[null],"most":null}')

    def test_clocks_are_the_entrys(self):
        self.assertEqual(in_command(lambda _: [time.time(), time.monotonic(), time_ns() / 1e9]), [1.7e9] * 3)
        days = in_command(lambda _: [datetime.now(), datetime.now(tz=UTC), datetime.today(), date.today(), time.strftime("%F")])
        self.assertEqual({day[:10] for day in days}, {"2023-11-14"})

    def test_random_numbers_are_the_entrys(self):
        replica = Replica(holding(int, 0, on_command=lambda *_: [random.random(), random.random(), random.Random().random()]))
        self.assertEqual(len({*replica.propose(""), *replica.propose("")}), 6)  # Replica compares them with a twin's
        for source in (uuid.uuid1, uuid.uuid4, secrets.token_hex, time.process_time):
            with self.subTest(source), self.assertRaisesRegex(NotDeterministic, "use self.entry"):
                in_command(lambda _, source=source: source())

    def test_a_librarys_first_use_leaves_the_entrys_numbers_alone(self):
        library = functools.cache(random.Random)  # as in tempfile
        in_command(lambda _: library() and random.random())  # the twin finds it made

    def test_nothing_changes_outside_of_commands(self):
        in_command(lambda _: None)
        self.assertGreater(min(time.time(), datetime.now().timestamp()), 1.71e9)
        formatter = type("InUTC", (logging.Formatter,), {"converter": time.gmtime})("%(asctime)s")
        self.assertIn("1970", formatter.format(logging.makeLogRecord({"created": 0})))

    def test_timers_fire_once_and_in_order(self):
        def arm(self, data):
            for seconds in range(1000, 0, -1):
                self.x.set("b", timedelta(seconds=seconds), None)
            for key in "ca":
                self.x.set(key, self.entry.when + timedelta(seconds=1), None)
            self.x.cancel("c")
            self.x.set("never", timedelta.max, None)

        replica = Replica(holding(Timers[None], Timers, on_command=arm, on_timer=lambda self, key, _: self.emit(key, None)))
        replica.propose("")
        self.assertLess(len(replica.machine.x._heap), 100)
        replica.advance(timedelta(days=1))
        self.assertEqual([event.topic for event in replica.events], ["a", "b"])

    def test_each_id_is_new(self):
        def draw(self, *_):
            for _ in range(2):
                self.emit("id", self.entry.new_id())

        def arm(self, key):
            self.x.set(key.decode(), timedelta(), None)
            draw(self)

        replica = Replica(holding(Timers[None], Timers, on_command=arm, on_timer=draw))
        for key in "ab":
            replica.propose(key)
            replica.advance(timedelta())
        self.assertEqual(len({event.data for event in replica.events}), 8)

    def test_module_random_draws_from_the_seed(self):
        def draw(self, _):
            first, state = random.getrandbits(64), random.getstate()
            second = random.random()
            random.seed(7)
            self.emit("usual", random.random() == random.Random(7).random())
            random.setstate(state)
            self.emit("resumed", random.random() == second)
            return [first, random.Random().random()]

        def run(seed):
            service = Service(holding(int, int, on_command=draw)())
            service.Open(pb.OpenRequest())
            entry = pb.Entry(index=42, time=1_700_000_000 * 10**9)
            (reply,) = service.Apply([pb.ApplyRequest(batch=1, entries=[entry], last=True, seed=seed)])
            self.assertEqual([output.data for output in reply.outputs], [b"true", b"true"])
            return json.loads(reply.results[0].value)

        seeded = run(bytes(range(1, 33)))
        self.assertEqual(seeded[0], 1042647609527465036)  # as in Go's TestSeededGeneratorIsStable
        self.assertNotEqual(seeded[1], run(b"")[1])

    def test_later_refusal(self):
        replica = Replica(
            holding(Calls, Calls, on_command=lambda m, data: m.answer(m.x.pop(), Refused("")) if data else m.x.wait())
        )
        call = replica.send("")
        replica.propose("refuse")
        self.assertRaisesRegex(Refused, "without a reason", call.result)

    def test_only_calls_that_wait_are_withdrawn(self):
        replica = Replica(waiting(lambda m, notice: m.emit("withdrawn", [call.index for call in notice.withdrawn])))
        answered, waits = replica.send(""), replica.send("")
        replica.propose("answer")
        replica.give_up(answered)
        replica.give_up(waits)
        self.assertEqual([event.data for event in replica.events], [b"[]", b"[2]"])

    @mock.patch("diarchy.plugin._service._PROGRESS_SECONDS", float("inf"))  # no report of progress comes first
    def test_outputs_of_timers_leave_as_they_are_made(self):
        def on_timer(self, key, _):
            self.emit(key, bytes(600_000))

        for durable in ({}, {"on_commit": lambda *_: None}):
            machine = holding(Timers[None], lambda: Timers((1, key, None) for key in "abcdef"), on_timer=on_timer, **durable)()
            replies = Service(machine).Apply([pb.ApplyRequest(last=True, time=1)])
            first = next(replies)
            self.assertEqual(len(machine.x), 4)
            self.assertEqual(b"".join(output.topic for reply in (first, *replies) for output in reply.outputs), b"abcdef")


class FailedQueryTest(unittest.TestCase):
    def failure_of(self, on_query):
        with contextlib.redirect_stderr(io.StringIO()):
            return Service(holding(int, 0, on_query=on_query)()).Query(pb.QueryRequest()).failure.message

    def test_sys_exit_fails_only_the_query(self):
        self.assertIn("in this query: SystemExit: 2", self.failure_of(lambda *_: sys.exit(2)))

    def test_a_long_message_keeps_its_location(self):
        def on_query(self, _):
            raise ValueError("x" * 100_000)

        self.assertRegex(self.failure_of(on_query), r"x \[…\] x+ \(test_plugin.py:\d+: raise ValueError")


def waiting(on_notice):
    """A machine whose empty commands wait. Any other command answers one of them."""
    return holding(Calls, Calls, on_command=lambda m, data: m.answer(m.x.pop(), 0) if data else m.x.wait(), on_notice=on_notice)


class ReplicaTest(unittest.TestCase):
    def test_finds_a_reaction_to_a_late_give_up(self):
        for fault, on_notice in {
            "to the call": lambda m, notice: notice.call == 1 and m.emit("taken back", None),
            "to the caller": lambda m, notice: notice.caller == 1 and m.emit("taken back", None),
            "beside a record of callers": lambda m, notice: m.emit("taken back" if notice.call == 1 else "noted", notice.caller),
        }.items():
            with self.subTest(fault):
                replica = Replica(waiting(on_notice))
                replica.send("")
                self.assertRaisesRegex(AssertionError, "crosses the answer", replica.send, "answer")

    def test_a_late_give_up_may_be_noted(self):
        for part in ("kind", "caller", "call"):
            with self.subTest(part):
                replica = Replica(waiting(lambda m, n, part=part: m.emit("noted", [m.entry.time, getattr(n, part)])))
                call = replica.send("")
                replica.send("answer")
                self.assertEqual(call.result(), 0)

    def test_finds_faults(self):
        outside = itertools.count()
        for fault, why in [
            (lambda m: next(outside), "answers differently"),
            (lambda m: setattr(m, "x", next(outside)), "another state"),
            (lambda m: setattr(m, "y", 1), 'no field "y"'),
        ]:
            with self.subTest(why), self.assertRaisesRegex((AssertionError, ValueError), why):
                in_command(fault)
        with self.assertRaisesRegex(AssertionError, "query has changed"):
            Replica(holding(int, 0, on_query=lambda m, _: setattr(m, "x", 1))).query()
        replica = Replica(holding(int, 0, invariant=lambda m, last: self.assertIsNone(last)))
        self.assertRaises(AssertionError, replica.send, "")


class LaneTest(unittest.TestCase):
    def answer(self, reads, query, has_input=False):
        """Returns what is written for these reads of the lane."""
        connection, written = mock.Mock(), []
        connection.recv.side_effect = [*reads, b""]
        connection.sendall = lambda data: written.append(bytes(data))
        with mock.patch.object(_server, "_has_input", return_value=has_input):
            _server._answer_queries(connection, query)
        return written

    def test_queries_that_arrive_together_are_answered_together(self):
        a, b, c = (_server._frame(pb.QueryRequest(id=i, data=b"x" * i)) for i in (1, 2, 3))
        data = a + _server._frame(pb.QueryRequest(id=9, cancel=True)) + b + c
        with mock.patch.object(_server, "_HOLD", 3600):
            self.assertEqual(self.answer([data[:-1], data[-1:]], lambda request: request), [a + b, c])
            self.assertEqual(self.answer([bytes([byte]) for byte in data], lambda request: request), [a, b, c])
            self.assertEqual(len(self.answer([data], lambda _: pb.QueryReply(value=bytes(100_000)))), 3)
        with mock.patch.object(_server, "_HOLD", -1):
            self.assertEqual(list(filter(None, self.answer([data], lambda request: request))), [a, b, c])

    def test_query_that_is_cancelled_while_another_runs_is_answered_but_not_started(self):
        a, b, c = (_server._frame(pb.QueryRequest(id=i)) for i in (1, 2, 3))
        cancel = _server._frame(pb.QueryRequest(id=2, cancel=True))
        cancelled = _server._frame(pb.QueryReply(id=2, failure=pb.Failure(message="the query was cancelled")))
        with mock.patch.object(_server, "_HOLD", -1):
            self.assertEqual(self.answer([a + b + c, cancel], lambda request: request, has_input=True), [a, cancelled + c])

    def test_message_over_the_limit_ends_the_lane(self):
        self.assertEqual(self.answer([b"\xff" * 4, _server._frame(pb.QueryRequest(id=1))], self.fail), [])


class ParseTest(unittest.TestCase):
    def test_takes_exactly_one_value_of_json(self):
        for text in (' \t\r\n{"a": ["ä", 1]}\n', "[" * 64 + "1" + "]" * 64, "[" * 65 + '""' + "]" * 65, str(2**64 - 1)):
            self.assertEqual(_codec.parse(text.encode()), json.loads(text))
        for text in ("", "{} {}", "1,", "\f1", "\ufeff1", '{"\\ud800": 1}', "[1e999]", str(2**64), "[" * 65 + "1" + "]" * 65):
            with self.subTest(text):
                self.assertRaises(_codec.Misfit, _codec.parse, text.encode())
