"""What the suite for all clients cannot see: asyncio, and Python's own interface. LiveTest needs a node: see python_test.go."""

import asyncio
import contextlib
import os
import queue
import random
import re
import time
import unittest
from pathlib import Path
from unittest import mock

import grpc

import diarchy
from diarchy import If, Op, _background, _blocking, _kv, aio
from diarchy.aio import _cluster, _link, _retry, _settings, _stream

NODE = os.environ.get("DIARCHY_TEST_NODE", "")


class PureTest(unittest.TestCase):
    def test_probes_of_a_leader_that_never_works_back_off(self):
        cluster = _cluster.Cluster(_settings.Settings(["proxy:443"], None, None, 10, 1), lambda: None)
        redirect = _link.NodeError(_link.pb.Error(code="not_leader", leader="n1", leader_addr="n1:7960"))
        clock, probes = self.enterContext(mock.patch.object(_cluster, "time")), []
        cluster.probe = lambda _: probes.append(clock.monotonic())

        async def work():
            for now in range(0, 2000, 5):
                clock.monotonic.return_value = now
                await _retry.Attempts(_retry.Route(cluster, "kv"), None)._after(redirect)

        asyncio.run(work())
        self.assertEqual(probes, [0, 5, 10, 20, 40, 80, 160, 320, 640, 1240, 1840])

    def test_retries_follow_the_table_of_errors(self):
        page = (Path(__file__).parents[3] / "docs/reference/errors.md").read_text()
        rows = re.findall(r"(?m)^\| `(\w+)` \|(?:[^|]*\|){4} ([^|]*)", page)
        for rule, codes in (
            ("at the leader", _retry.ELSEWHERE),
            ("after a pause", _retry.AFTER_PAUSE),
            ("for 2 s", _retry.BRIEFLY),
        ):
            self.assertEqual({code for code, text in rows if rule in text}, codes)

    def test_blocking_client_has_every_method(self):
        for name in aio.__all__:
            blocking, other = ({m for m in dir(getattr(module, name)) if m[0] != "_"} for module in (diarchy, aio))
            self.assertEqual(blocking, other)

    def test_another_machines_answer_is_only_an_error(self):
        draw = random.Random(1)
        for _ in range(5000):
            data = bytes([draw.randint(7, 10), *draw.choices([0, 1, 1, 2, 7, 255], k=draw.randrange(30))])
            with contextlib.suppress(diarchy.Error):
                match data[0]:
                    case _kv.WATCH:
                        _kv.Watch("", False, "now").advance(data, bytes(16))
                    case _kv.LIST:
                        _kv.Reader(data).page()
                    case code:
                        _kv.Reader(data).outcome(None, code)

    def test_numbers_have_up_to_64_bits(self):
        numbers = [n for bits in range(65) for n in ((1 << bits) - 1, 1 << bits) if n < 1 << 64]
        reader = _kv.Reader(_kv.pack(*numbers))
        self.assertEqual([reader.number() for _ in numbers], numbers)
        for data in (b"", b"\x80", b"\xff" * 9 + b"\x02", b"\x80" * 10 + b"\x00"):
            self.assertRaises(diarchy.Error, _kv.Reader(data).number)

    def test_clients_refuse_green_threads(self):
        for part, module, cause in (
            ("_thread.start_new_thread", "gevent.thread", "gevent has replaced the threads"),
            ("_thread.start_new_thread", "eventlet.green.thread", "eventlet has replaced the threads"),
            ("selectors.DefaultSelector", "gevent.selectors", "gevent has replaced the selectors"),
        ):
            green = type("Green", (), {"__module__": module})
            with self.subTest(cause), mock.patch(part, green), mock.patch.dict(_background._loops, clear=True):
                self.assertRaisesRegex(RuntimeError, cause, diarchy.Client("127.0.0.1:1", timeout=0.1).kv("kv").put, "k", "")
                if "threads" in cause:
                    with self.assertRaisesRegex(RuntimeError, cause):
                        asyncio.run(aio.Client("127.0.0.1:1", timeout=0.1).kv("kv").put("k", ""))

    def test_forms_of_addresses(self):
        for given in (["a:1", "[::1]:2"], [["a:1", "[::1]:2"]], [" a:1 , [::1]:2\n"], [{"a:1"}, "[::1]:2"]):
            self.assertCountEqual(diarchy.Client(*given)._aio._scopes.settings.addresses, ["a:1", "[::1]:2"])

    def test_token_stays_on_this_computer_without_tls(self):
        for given in ("a:1", "192.0.2.1:1", "127.0.0.1.example:1", "localhost:1,a:1", "http://localhost:1,a:1"):
            self.assertRaisesRegex(ValueError, "token is not sent.*http://", diarchy.Client, given, token="t")
        self.assertRaisesRegex(ValueError, "http://", diarchy.Client, "http://a:1", tls=diarchy.TLS())
        for given, token, tls, follows in (
            ("127.0.0.2:1,[::1]:1,localhost:1", "t", None, False),
            ("http://127.0.0.1:1", "t", None, False),
            ("http://a:1,b:1", "t", None, True),
            ("a:1", "t", diarchy.TLS(), True),
            ("a:1", None, None, True),
        ):
            cluster = _cluster.Cluster(_settings.Settings([given], token, tls, 10, 1), lambda: None)
            cluster.learn("192.0.2.1:1")
            cluster.learn("127.0.0.3:1")
            self.assertEqual((cluster.usable("192.0.2.1:1"), cluster.usable("127.0.0.3:1")), (follows, True), given)

    def test_wrong_arguments(self):
        for wrong in ("no port", "a:1,", "a:65536", [], None, ("a", 1), b"a:1"):
            self.assertRaisesRegex(ValueError, "host:port", diarchy.Client, wrong)
        self.assertRaisesRegex(TypeError, "not int", Op.put, "k", 5)
        self.assertRaisesRegex(ValueError, "ttl", Op.put, "k", "", ttl=0)
        self.assertRaisesRegex(ValueError, "64 bits", Op.add, "k", 1 << 63)
        self.assertRaisesRegex(diarchy.Error, "no position", _kv.Watch, "", False, "1.ab")


class LinkTest(unittest.IsolatedAsyncioTestCase):
    async def test_long_error_keeps_its_meaning(self):
        async def fail(_, context):
            await context.abort(grpc.StatusCode.INTERNAL, "x" * 20000)

        methods = {"Version": grpc.unary_unary_rpc_method_handler(fail)}
        server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("diarchy.v1.Diarchy", methods)])
        link = _link.Link(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", None, [])
        await server.start()
        self.addAsyncCleanup(server.stop, None)
        self.addAsyncCleanup(link.close)
        with self.assertRaisesRegex(diarchy.Error, "x{20000}.*happened: maybe"):
            await link.greet(60)


@unittest.skipUnless(NODE, "needs a node")
class LiveTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.client = await self.enterAsyncContext(aio.Client(NODE, timeout=60))
        self.kv, self.queue = self.client.kv("kv"), self.client.group("queue")
        await self.until_waiting(0)

    async def until_waiting(self, takes):
        async with asyncio.timeout(60):
            while (await self.queue.query()).json()["waiting"] != takes:
                await asyncio.sleep(0.01)

    async def test_many_commands_at_once(self):
        outcomes = await asyncio.gather(*(self.kv.add("many") for _ in range(700)))
        self.assertEqual(sorted(outcome.number for outcome in outcomes), list(range(1, 701)))

    async def test_consumer_continues_after_its_stored_position(self):
        group, stored = self.client.group("kv"), []

        async def position():
            return stored[-1].id if stored else None

        await group.create_consumer("mail", topic="mail/", prefix=True)
        self.addAsyncCleanup(group.delete_consumer, "mail")
        for key in ("mail/1", "mail/2"):
            await self.kv.put(key, "")
            async with contextlib.aclosing(group.consume("mail", position=position, lease=3600)) as batches:
                stored += (batch := await anext(batches))
            with self.assertRaisesRegex(diarchy.Error, "before the loop"):
                await batch.ack()
            self.assertEqual([(c.events, c.process) for c in await group.consumers()], [(1, "")])
        self.assertEqual([event.topic for event in stored], ["mail/1", "mail/2"])

    async def test_keys(self):
        key = "odd/\udcff"
        await self.kv.put(key, b"a", ttl=3600)
        written = await self.kv.append(key, "b")
        item = await self.kv.get(key, consistency="stale", after=written.token)
        self.assertEqual((item.key, item.value, written.number, bool(item.expires)), (key, b"ab", 2, True))
        self.assertTrue((await self.kv.transact([If.exists(key)], [])).ok)
        outcome = await self.kv.transact([If.absent(key)], [], [Op.get(key), Op.delete(key)])
        self.assertEqual((outcome.ok, outcome.results[0].item, await self.kv.get(key)), (False, item, None))

    async def test_key_ends_with_its_session(self):
        async with contextlib.aclosing(self.kv.watch("here", after="now")) as changes:
            self.assertEqual((await anext(changes)).kind, "progress")
            async with self.client.group("kv").session(ttl=3600) as session:
                await self.kv.put_in_session(session, "here", "")
                self.assertEqual((await anext(changes)).kind, "written")
        self.assertIsNone(await self.kv.get("here"))

    async def test_cancelled_call_is_given_up(self):
        async with self.queue.session(ttl=3600) as session:
            take = asyncio.create_task(session.propose({"take": {}}))
            await self.until_waiting(1)
            take.cancel()
            await self.until_waiting(0)
            self.assertTrue(take.cancelled() and session.alive)

    async def test_call_is_given_up_if_cancelled_before_its_receipt(self):
        remove = _stream.Stream._remove

        def cancelling(stream, answered):
            take.cancel()
            return remove(stream, answered)

        async with self.queue.session(ttl=3600) as session:
            while not any(
                stream._open for link in self.client._scopes.current().cluster._open for stream in link.streams.values()
            ):
                await self.queue.query()
            take = asyncio.create_task(session.propose({"take": {}}))
            with mock.patch.object(_stream.Stream, "_remove", cancelling), self.assertRaises(asyncio.CancelledError):
                await asyncio.wait_for(take, 60)
            await self.until_waiting(0)

    async def test_lock_fences_and_knows_of_a_blocked_loop(self):
        self.assertEqual(self.kv.lock("fence", ttl=None)._session.ttl, 15)
        async with self.kv.lock("fence", ttl=3600) as lock:
            self.assertTrue((await self.kv.transact([lock.condition], [])).ok)
            with self.assertRaises(TimeoutError):
                await asyncio.wait_for(self.kv.lock("fence", ttl=3600).acquire(), 0.1)
            with mock.patch("time.monotonic", return_value=time.monotonic() + 3300):
                self.assertFalse(lock.held)
        self.assertFalse((await self.kv.transact([lock.condition], [])).ok)
        await self.kv.lock("fence", wait=60).acquire()

    async def test_lock_is_given_up_if_interrupted_after_its_grant_or_before_its_release(self):
        class Late(queue.SimpleQueue):
            def get(self):
                super().get()
                raise KeyboardInterrupt

        with diarchy.Client(NODE, timeout=60) as client:
            lock = client.kv("kv").lock("late", ttl=3600)
            with mock.patch("diarchy._job.SimpleQueue", Late):
                self.assertRaises(KeyboardInterrupt, lock.acquire)
            lock = client.kv("kv").lock("late", ttl=3600, wait=60)
            lock.acquire()
            self.assertRaises(RuntimeError, lock.acquire)
            self.assertTrue(lock.held)
            with mock.patch("diarchy._job.SimpleQueue", Late), mock.patch.object(aio.Lock, "release", mock.AsyncMock()):
                self.assertRaises(KeyboardInterrupt, lock.__exit__, None, None, None)
            await self.kv.lock("late", wait=60).acquire()

    async def test_blocking_streams_change_threads_once_for_a_page(self):
        keys = [f"many/{i:03}" for i in range(400)]  # more than a watch's credit
        await asyncio.gather(*(self.kv.put(key, bytes(1000)) for key in keys))
        with diarchy.Client(NODE, timeout=60) as client, mock.patch.object(_blocking, "Job", wraps=_blocking.Job) as job:
            changes = client.kv("kv").watch("many/")
            self.assertEqual([next(changes).item.key for _ in keys], keys)
            items = client.kv("kv").items("many/")
            self.assertEqual([next(items).key for _ in keys[:200]], keys[:200])
            self.assertLess(job.call_count, 100)
        self.assertRaisesRegex(diarchy.Error, "closed", next, items)

    async def test_close_ends_all_that_waits(self):
        before = asyncio.all_tasks()
        async with aio.Client(NODE, timeout=60) as client:
            streams = [client.group("queue").events("none", progress=True), client.kv("kv").watch("none")]
            for stream in streams:
                await anext(stream)
            ends = asyncio.gather(client.group("queue").propose({"take": {}}), *map(anext, streams), return_exceptions=True)
            await self.until_waiting(1)
        self.assertEqual([error.code for error in await ends], ["session_expired", "closed", "closed"])
        with self.assertRaisesRegex(diarchy.Error, "closed"):
            await client.kv("kv").put("k", "")
        await self.until_waiting(0)
        await asyncio.wait_for(asyncio.gather(*asyncio.all_tasks() - before, return_exceptions=True), 60)
