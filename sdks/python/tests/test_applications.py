"""The client inside forking servers, task queues and functions. Most tests need a node: see python_test.go."""

import asyncio
import gc
import json
import os
import pickle
import subprocess
import sys
import tempfile
import textwrap
import time
import unittest
from pathlib import Path
from unittest import mock

from test_stream import until

import diarchy
from diarchy import _errors, aio
from diarchy.aio import _cluster

NODE = os.environ.get("DIARCHY_TEST_NODE", "")

PRELUDE = """
import asyncio, gc, os, sys, threading, unittest, diarchy, diarchy.aio
NODE, KEY = sys.argv[1:]
raises = unittest.TestCase().assertRaisesRegex

def in_child(work):
    if not (pid := os.fork()):
        work()
        sys.exit()
    assert os.waitpid(pid, 0)[1] == 0
"""


class ProgramTest(unittest.TestCase):
    def output(self, program, cwd=None):
        command = [sys.executable, "-u", "-c", PRELUDE + textwrap.dedent(program), NODE, os.urandom(8).hex()]
        ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False, cwd=cwd)
        self.assertEqual(ended.returncode, 0, ended.stderr)
        self.assertNotRegex(ended.stderr, r'File ".*diarchy/|never awaited')
        return ended.stdout.split()


@unittest.skipUnless(NODE, "needs a node")
class ForkTest(ProgramTest):
    def test_children_have_their_own_sessions(self):
        program = """
            client = diarchy.Client(NODE, timeout=60)
            kv, session, lock = client.kv("kv"), client.group("kv").session(), client.kv("kv").lock(KEY + "/lock")
            def work():
                with lock:
                    session.propose(diarchy.Op.add(KEY).encoded)
                    print(kv.add(KEY).number)
            in_child(work), in_child(work), work()
        """
        self.assertEqual(self.output(program), ["2", "4", "6"])

    def test_children_have_their_own_sessions_with_asyncio(self):
        program = """
            kv = diarchy.aio.Client(NODE, timeout=60).kv("kv")
            for _ in range(2):
                in_child(lambda: print(asyncio.run(kv.add(KEY)).number))
        """
        self.assertEqual(self.output(program), ["1", "2"])

    def test_fork_right_after_a_client_was_closed(self):
        program = """
            def work():
                with diarchy.Client(NODE, timeout=60) as client, client.kv("kv").lock("lock/" + KEY) as lock:
                    print(client.kv("kv").add(KEY).number)
                    next(changes := client.kv("kv").watch(KEY))
                    try:
                        client.group("missing").query()
                    except diarchy.Error as error:
                        return client, error, lock, changes
            gc.disable()
            kept = work()
            gc.freeze()
            in_child(lambda: (work(), in_child(work)))
        """
        self.assertEqual(self.output(program), ["1", "2", "3"])

    def test_fork_in_the_coroutine_that_has_closed_a_client(self):
        program = """
            async def work():
                async with diarchy.aio.Client(NODE, timeout=60) as client:
                    print((await client.kv("kv").add(KEY)).number)
            async def main():
                await work()
                in_child(lambda: (asyncio.run(work()), os._exit(0)))
            asyncio.run(main())
        """
        self.assertEqual(self.output(program), ["1", "2"])

    def test_child_of_a_connected_client_leaves_its_parent_alone(self):
        program = """
            def child():
                assert not lock.held
                raises(RuntimeError, "nothing was sent", kv.add, KEY)
                raises(RuntimeError, "nothing was sent", diarchy.Client(NODE).kv("kv").add, KEY)
                raises(RuntimeError, "nothing was sent", next, changes)
                raises(diarchy.Error, "forked.*happened: no", lock.release)
            with diarchy.Client(NODE, timeout=60) as client, client.kv("kv").lock("lock/" + KEY, ttl=600) as lock:
                kv = client.kv("kv")
                next(changes := kv.watch(KEY, after="now"))
                in_child(child)  # it exits through both "with" blocks
                print(kv.transact([lock.condition], []).ok, kv.add(KEY).number, next(c.kind for c in changes if c.item))
        """
        self.assertEqual(self.output(program), ["True", "1", "written"])


@unittest.skipUnless(NODE, "needs a node")
class LifeCycleTest(ProgramTest):
    def test_destructors_close_without_hanging(self):
        program = """
            class Orders:
                def __init__(self):
                    self.client = diarchy.Client(NODE, timeout=60)
                def __del__(self):
                    self.client.close()
            def locked():
                with diarchy.Client(NODE, timeout=60) as client, client.kv("kv").lock(KEY + "/lock"):
                    yield
            diarchy._background.loop().call_soon_threadsafe(Orders)
            next(unfinished := locked())
            print((orders := Orders()).client.kv("kv").add(KEY).number)
        """
        self.assertEqual(self.output(program), ["1"])

    def test_one_client_on_many_loops(self):
        program = """
            from concurrent.futures import ThreadPoolExecutor
            client = diarchy.aio.Client(NODE, timeout=60)
            kv = client.kv("kv")
            async def view():
                async with kv.lock("lock/" + KEY):
                    number = (await kv.add(KEY)).number
                    assert (await anext(kv.watch(KEY))).item == await kv.get(KEY)
                    return number
            print(*sorted(ThreadPoolExecutor(4).map(lambda _: asyncio.run(view()), range(20))))
            asyncio.run(client.close())
            raises(diarchy.Error, "closed", asyncio.run, kv.add(KEY))
        """
        self.assertEqual(self.output(program), [str(n + 1) for n in range(20)])

    def test_close_releases_the_locks_of_an_earlier_loop(self):
        program = """
            client = diarchy.aio.Client(NODE, timeout=60, dead_after=60)
            asyncio.run(client.kv("kv").lock(KEY, ttl=3600).acquire())
            asyncio.run(client.close())
            print(diarchy.Client(NODE, timeout=60).kv("kv").get(KEY))
        """
        self.assertEqual(self.output(program), ["None"])


@unittest.skipUnless(NODE, "needs a node")
class ConnectionTest(unittest.IsolatedAsyncioTestCase):
    async def test_dropped_client_disconnects(self):
        self.enterContext(mock.patch.object(_cluster, "_REFRESH_EVERY", 0.01))
        handles = [aio.Client(NODE, timeout=60).kv("kv")]  # a variable could live on in a snapshot of this frame
        await handles[0].add("dropped")
        cluster = handles[0]._group._scopes.current().cluster
        self.assertFalse(cluster._is_dropped)
        handles.clear()
        gc.collect()
        await until(lambda: not cluster._open and not cluster._tasks)

    async def test_silence_replaces_connection_and_session(self):
        client = await self.enterAsyncContext(aio.Client(NODE, timeout=60))
        queue, scope = client.group("queue"), client._scopes.current()
        take = asyncio.create_task(queue.propose({"take": {}}))
        while not (await queue.query()).json()["waiting"]:
            self.assertFalse(take.done())
        await client.kv("kv").add("thawed")
        sessions, links = dict(scope._implicit), set(scope.cluster._open)
        with mock.patch.object(_cluster, "time", mock.Mock(monotonic=time.monotonic, time=lambda: time.time() + 30)):
            await client.kv("kv").add("thawed")
        self.assertNotEqual(scope._implicit["kv"]._names, sessions["kv"]._names)
        self.assertFalse(links & set(scope.cluster._links.values()))
        self.assertEqual(scope.unclosed, {sessions["queue"], scope._implicit["kv"]})
        self.assertFalse(take.done())
        await client.close()
        with self.assertRaisesRegex(diarchy.Error, "session_expired"):
            await take


class SoldOut(diarchy.Refused):
    def __init__(self, what):
        super().__init__(what)


class ErrorTest(unittest.TestCase):
    def test_errors_can_be_rebuilt_from_their_args(self):
        for error in (
            diarchy.Error("lost", "outcome_unknown", diarchy.Happened.MAYBE, 7),
            diarchy.Refused("sold", 7, b"\xff"),
            diarchy.Conflict("changed", 7),
            _errors.query_refusal(diarchy.Error("query: unknown", "invalid")),
            SoldOut("seats"),
        ):
            args = [arg if isinstance(arg, bytes) else json.loads(json.dumps(arg)) for arg in error.args]
            for copy in (type(error)(*args), pickle.loads(pickle.dumps(error))):
                self.assertEqual(vars(copy), vars(error))
                self.assertIs(copy.happened, error.happened)


STAMPS = """
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from time import time

CLOCKS = {"all": [partial(time)]}

@dataclass
class Stamp:
    seconds: float = field(default_factory=time)
    when: datetime = field(default_factory=datetime.now)

def stamps(clock=time):
    return [time(), clock(), CLOCKS["all"][0](), Stamp().seconds, Stamp().when.year]
"""


class GuardTest(ProgramTest):
    def test_only_the_harness_patches_the_standard_library(self):
        project = self.enterContext(tempfile.TemporaryDirectory())
        Path(project, "stamps.py").write_text(STAMPS)
        program = """
            import dataclasses, datetime, random, time, uuid, stamps
            library = lambda: [dict(vars(each)) for each in (time, random, uuid, os, datetime.datetime)]
            before = library()
            from diarchy.plugin import Machine, command
            @dataclasses.dataclass
            class Clock(Machine):
                name = "clock"
                @command
                def read(self) -> list[float]:
                    return stamps.stamps()
            diarchy.Client("127.0.0.1:1").group("clock").typed(Clock.read)
            assert library() == before
            from diarchy.plugin.testing import Replica
            print(*map(int, Replica(Clock).propose({"read": {}})))
        """
        self.assertEqual(self.output(program, project), ["1700000000"] * 4 + ["2023"])
