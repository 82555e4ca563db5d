"""Requests of the blocking client that stay in their caller's thread. LiveTest needs a node: see python_test.go."""

import contextlib
import errno
import itertools
import os
import signal
import socket
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from test_applications import NODE, ProgramTest

import diarchy
from diarchy import _frames, _lone
from diarchy._pb import diarchy_pb2 as pb
from diarchy.aio import _cluster, _direct, _link, _window


def until(holds):
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.001)


@contextlib.contextmanager
def at_line(count, action):
    """Runs an action before this thread's count-th line of the package. Yields a list that says whether it has."""
    lines, reached = itertools.count(), []

    def trace(frame, event, _):
        if not frame.f_globals.get("__name__", "").startswith("diarchy.") or frame.f_code.co_name == "__del__":
            return None
        if event == "line" and next(lines) == count:
            reached.append(True)
            action()
        return trace

    sys.settrace(trace)
    try:
        yield reached
    finally:
        sys.settrace(None)


def frame(message, flag=0):
    return (message.ByteSize() | flag).to_bytes(4, "little") + message.SerializeToString()


class WindowTest(unittest.TestCase):
    def interleave(self, count, *, lone_is_outer):
        window, numbers, owed = _window.Window(), [], []

        def lone():
            if window.claim(seq := window.oldest, object()):
                numbers.append(seq)
                owed.append(window.leave_alone(seq))

        def in_loop():
            numbers.append(seq := window.enter())
            window.leave(seq)

        outer, inner = (lone, in_loop) if lone_is_outer else (in_loop, lone)
        with at_line(count, inner) as reached:
            outer()
        if any(owed):
            window.advance()
        self.assertEqual((sorted(numbers), window._owners), (list(range(1, window.oldest)), {}))
        return reached

    def test_each_number_is_used_once_wherever_threads_switch(self):
        for lone_is_outer in (True, False):
            count = 0
            while self.interleave(count, lone_is_outer=lone_is_outer):
                count += 1
            self.assertGreater(count, 4)


class FramesTest(unittest.TestCase):
    def connect(self, response):
        with socket.create_server(("127.0.0.1", 0)) as server:
            connection = _frames.Connection(f"127.0.0.1:{server.getsockname()[1]}", None, 60)
            self.node = self.enterContext(server.accept()[0])
        self.node.sendall(response)
        return connection

    def exchange(self, connection, timeout=60, dead_after=60):
        return connection.exchange(pb.StreamRequest(), time.monotonic() + timeout, dead_after)

    def test_only_a_node_with_frames_is_used(self):
        for response in (b"HTTP/1.1 400 Bad\r\n\r\n", b"HTTP/1.1 101 OK\r\n\r\n", b"\0\0\0\4", b"HTTP/" * 4000):
            self.assertRaises(ConnectionError, self.connect(response).upgrade, ())

    def test_response_may_follow_pings_and_come_in_pieces(self):
        response = pb.StreamResponse(runs=[{"outcomes": [{"value": bytes(300)}]}])
        with mock.patch.object(_frames, "_READ_BYTES", 1):
            self.assertEqual(self.exchange(self.connect(bytes(8) + frame(response))), response)

    def test_failures(self):
        self.assertRaisesRegex(OSError, "stopping", self.exchange, self.connect(frame(pb.Error(message="stopping"), 1 << 31)))
        self.assertRaisesRegex(OSError, "decoded", self.exchange, self.connect(b"\1\0\0\0\xff"))
        self.assertRaisesRegex(OSError, "deadline", self.exchange, self.connect(b""), timeout=0.01)
        self.assertRaisesRegex(OSError, "ping", self.exchange, self.connect(b""), dead_after=0.001)

    def test_close_wakes_the_caller(self):
        direct = _direct.Direct(lambda: self.connect(b""), 60)
        direct._open()
        threading.Thread(target=lambda: (self.node.recv(4), direct.close())).start()
        self.assertRaisesRegex(OSError, "has ended", direct.exchange, pb.StreamRequest(), time.monotonic() + 60)

    def test_timeout_from_a_signal_handler_reaches_the_caller(self):
        def ring(*_):
            raise TimeoutError("the alarm")

        def signal_after_ping():
            self.node.recv(8, socket.MSG_WAITALL)
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, ring))
        self.enterContext(mock.patch.object(_frames, "_SILENT_MAX", 1000))
        link = mock.Mock(direct=_direct.Direct(lambda: self.connect(b""), 0.05), _lost=diarchy.Error)
        link.direct._open()
        threading.Thread(target=signal_after_ping).start()
        self.assertRaisesRegex(TimeoutError, "alarm", _link.Link.exchange, link, pb.StreamRequest(), time.monotonic() + 60)
        link.direct._open()
        self.assertRaisesRegex(diarchy.Error, "deadline", _link.Link.exchange, link, pb.StreamRequest(), time.monotonic() + 0.01)

    def test_nothing_is_sent_on_a_connection_that_has_ended(self):
        direct = _direct.Direct(lambda: self.connect(b""), 60)
        direct._open()
        self.node.close()
        until(lambda: not direct._connection.is_quiet())
        self.assertIsNone(direct.exchange(pb.StreamRequest(), time.monotonic() + 60))
        self.assertFalse(direct.is_connected)


@unittest.skipUnless(NODE, "needs a node")
class LiveTest(ProgramTest):
    def setUp(self):
        self.client = self.enterContext(diarchy.Client(NODE, timeout=60, dead_after=60))
        self.kv, self.key = self.client.kv("kv"), os.urandom(8).hex()
        self.kv.add(self.key, 0)
        self.scope = self.client._aio._scopes.background()
        self.link, self.window = self.scope.cluster._links[NODE], self.scope._implicit["kv"]._window
        self.connect()

    def connect(self):
        until(lambda: self.kv.get(self.key) and self.link.takes_direct_request)

    def after_exchange(self, action):
        exchange = _frames.Connection.exchange
        return mock.patch.object(_frames.Connection, "exchange", lambda *args: action(exchange(*args)))

    def test_requests_need_no_other_thread(self):
        with self.client.group("kv").session(ttl=3600) as session, mock.patch.object(_lone, "Job", None):
            self.assertEqual(self.kv.add(self.key, idempotency_key=self.key).number, 1)
            self.assertRaises(diarchy.Conflict, self.kv.put, self.key, "", revision=0)
            self.kv.put_in_session(session, self.key, bytes(60_000))
            self.assertEqual(self.kv.get(self.key).value, bytes(60_000))

    def test_loop_takes_over(self):
        self.kv.put(self.key, bytes(70_000))
        self.assertEqual([self.kv.delete(self.key, idempotency_key=self.key).duplicate for _ in range(2)], [False, True])
        for _ in range(2):
            self.assertRaisesRegex(diarchy.Error, "given_up", self.client.group("queue").propose, {"take": {}}, wait=0.01)
        self.assertRaisesRegex(diarchy.Error, "happened: no", self.kv.add, self.key, timeout=0)
        self.assertEqual(self.window._owners, {})

    def test_command_with_a_lost_answer_is_executed_once(self):
        with self.after_exchange(mock.Mock(side_effect=OSError(errno.ECONNRESET, "reset"))):
            outcome = self.kv.add(self.key)
        self.assertEqual((outcome.number, outcome.duplicate), (1, True))

    def test_lost_answer_stays_in_doubt_if_the_session_ends(self):
        def expire(_):
            self.scope._implicit["kv"]._good_until = 0
            raise OSError(errno.ECONNRESET, "reset")

        with self.after_exchange(expire):
            self.assertRaisesRegex(diarchy.Error, "session_expired.*maybe", self.kv.add, self.key)
        self.assertEqual(self.kv.add(self.key).number, 2)

    def test_another_process_has_used_the_number(self):
        self.kv.add(self.key)
        self.window.oldest -= 1
        self.assertRaisesRegex(diarchy.Error, "clone.*maybe", self.kv.add, self.key)

    def test_failover_is_noted_before_the_answer_is_used(self):
        named = self.scope.cluster._id + "/00000001"
        with self.after_exchange(lambda response: pb.StreamResponse(runs=response.runs, incarnation=named)):
            self.kv.add(self.key)
        self.assertEqual((self.scope.cluster._incarnation, self.link.direct.is_connected), (named, False))
        self.scope.cluster._incarnation = ""  # so that the client can close

    def test_connection_to_another_cluster_is_refused(self):
        self.assertRaises(ConnectionError, self.scope.cluster._connect_directly, NODE, {}, "1" + _cluster._NO_CLUSTER[1:])

    def test_thawed_process_uses_neither_its_connection_nor_its_session(self):
        clock = mock.Mock(monotonic=time.monotonic, time=lambda: time.time() + 30)
        with mock.patch.object(_cluster, "time", clock), self.after_exchange(self.fail):
            self.kv.add(self.key)
        self.assertIsNot(self.scope._implicit["kv"]._window, self.window)

    def test_threads_share_the_session(self):
        with ThreadPoolExecutor(3) as threads:
            numbers = sorted(threads.map(lambda _: self.kv.add(self.key).number, range(600)))
        self.assertEqual(numbers, list(range(1, 601)))
        until(lambda: not self.window._owners)
        self.assertEqual(self.window.places._value, _window.SIZE)

    def test_interrupt_at_any_line(self):
        self.enterContext(mock.patch.multiple(_direct, _CONNECT_AFTER=1))
        for count in itertools.count():
            with contextlib.suppress(KeyboardInterrupt), at_line(count, mock.Mock(side_effect=KeyboardInterrupt)) as reached:
                self.kv.put(self.key, "interrupted")
            if not reached:
                break
            self.assertEqual(self.kv.add(self.key + "/after").number, count + 1)
            until(lambda: not self.window._owners)
            if self.link.direct.is_connected and not self.link.direct.is_free:
                with mock.patch.object(_direct, "_IDLE_MAX", -3600):
                    self.link.direct.expire()
            self.connect()
        self.assertGreater(count, 100)

    def test_interrupted_call_is_given_up(self):
        queue = self.client.group("queue")
        with queue.session(ttl=3600) as session:
            with self.after_exchange(mock.Mock(side_effect=KeyboardInterrupt)):
                self.assertRaises(KeyboardInterrupt, session.propose, {"take": {}})
            until(lambda: queue.query().json()["waiting"] == 0)

    def test_no_socket_if_sigpipe_would_kill(self):
        program = """
            import signal
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            with diarchy.Client(NODE, timeout=60, dead_after=60) as client:
                client.kv("kv").get(KEY)
                print(client._aio._scopes.background().cluster._links[NODE].direct)
        """
        self.assertEqual(self.output(program), ["None"])

    def test_exit_and_fork_wait_for_the_connecting_thread(self):
        program = """
            joined, join = threading.Event(), threading.Thread.join
            threading.Thread.join = lambda thread, timeout=None: (thread.name == "diarchy-connect" and joined.set(), join(thread))
            diarchy.aio._direct.Direct._open = lambda _: (joined.wait(), print("connected"))
            kv = diarchy.Client(NODE, timeout=60, dead_after=60).kv("kv")
            for _ in range(8):
                kv.get(KEY)
            {}
        """
        for end in ("sys.exit()", "os.fork(), os._exit(0)"):
            self.assertEqual(self.output(program.format(end)), ["connected"])

    def test_forks(self):
        program = """
            def work():
                with diarchy.Client(NODE, timeout=60, dead_after=60) as client, client.group("kv").session() as session:
                    kv, link = client.kv("kv"), client._aio._scopes.background().cluster._links[NODE]
                    while not link.takes_direct_request:
                        kv.add(KEY, 0)
                    def child():
                        raises(RuntimeError, "nothing was sent", kv.add, KEY)
                        raises(RuntimeError, "nothing was sent", kv.get, KEY)
                        raises(diarchy.Error, "forked", session.propose, "")
                    in_child(child)
                    print(kv.add(KEY).number, link.takes_direct_request)
                    return client
            kept = work()
            in_child(work)
        """
        self.assertEqual(self.output(program), ["1", "True", "2", "True"])
