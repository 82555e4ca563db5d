"""What depends on the version of Python or of grpcio."""

import asyncio
import contextlib
import ctypes
import errno
import gzip
import io
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import unittest
import uuid
import zoneinfo
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from unittest import mock

import grpc

import diarchy
from diarchy._pb.fsm_pb2 import DESCRIPTOR, Crash
from diarchy.aio import _cluster, _settings
from diarchy.plugin import Machine, NotDeterministic, _crash, _server
from diarchy.plugin.testing import Replica


def in_command(function):
    @dataclass
    class Calling(Machine):
        name = "m"

        def on_command(self, data):
            return str(function())

    return Replica(Calling).propose("")


class GuardTest(unittest.TestCase):
    def test_every_kind_of_uuid_is_refused_or_the_same_on_all_replicas(self):
        for name in dir(uuid):
            if re.fullmatch(r"uuid[^35]", name):  # those two are hashes of their arguments
                with self.subTest(name), contextlib.suppress(NotDeterministic):
                    self.assertEqual(in_command(getattr(uuid, name)), in_command(getattr(uuid, name)))

    def test_other_sources_of_chance_are_refused(self):
        for source in (uuid.getnode, lambda: ssl.RAND_bytes(1)):
            self.assertRaises(NotDeterministic, in_command, source)


class StartTest(unittest.TestCase):
    def test_a_plugin_loads_the_client_only_if_it_uses_it(self):
        code = """
import sys, diarchy.plugin
assert "diarchy.aio" not in sys.modules and "ssl" in sys.modules  # the guard needs the latter
assert diarchy.aio.Client and not hasattr(diarchy, "missing")
from diarchy import *
"""
        subprocess.run([sys.executable, "-c", code], check=True, env={**os.environ, "DIARCHY_PLUGIN": "1"})


class BlameTest(unittest.TestCase):
    def cause(self, error):
        return _crash.crash(error, Crash.COMMAND, 1).cause

    def test_the_number_counts_and_not_the_class(self):
        for error in PermissionError("not your seat"), TimeoutError("the hold has expired"), OSError("two", "texts"):
            self.assertEqual(self.cause(error), Crash.EXCEPTION, error)
        wrapping = PermissionError("no prices")
        wrapping.__cause__ = PermissionError(errno.EACCES, "Permission denied")
        self.assertEqual(self.cause(wrapping), Crash.DISK)

    def test_what_the_standard_library_raises(self):
        for work, want in (
            (lambda: datetime.fromtimestamp(1_800_000_000_000_000_000, UTC), Crash.EXCEPTION),
            (lambda: gzip.decompress(b"no gzip"), Crash.EXCEPTION),
            (lambda: ctypes.CDLL("libmissing.so"), Crash.IMPORT),
        ):
            try:
                self.fail(work())
            except (OSError, ValueError, OverflowError) as error:
                self.assertEqual(self.cause(error), want, error)

    def test_an_unknown_zone_is_a_fault_of_the_node_only_if_it_has_none(self):
        def cause():
            try:
                zoneinfo.ZoneInfo("Mars/Olympus")
            except KeyError as error:
                return self.cause(error)

        zones = self.enterContext(tempfile.TemporaryDirectory())
        missing = {name: None for name in (*sys.modules, "tzdata") if name.startswith("tzdata")}
        self.enterContext(mock.patch.dict(sys.modules, missing))
        self.addCleanup(zoneinfo.reset_tzpath, zoneinfo.TZPATH)
        zoneinfo.reset_tzpath([zones])
        self.assertEqual(cause(), Crash.IMPORT)
        Path(zones, "UTC").write_bytes(b"TZif" + bytes(35) + b"\1\0\0\0\4" + bytes(6) + b"UTC\0")  # one offset, no transitions
        self.assertEqual(cause(), Crash.EXCEPTION)


class CancelTest(unittest.TestCase):
    def test_a_canceled_call_prints_no_traceback(self):
        service = DESCRIPTOR.services_by_name["Machine"]
        for name, kind in (("Restore", "stream_unary"), ("Apply", "stream_stream")):
            with self.subTest(name):
                self.assertEqual(self.printed_by_cancel(service.methods_by_name[name], kind), "")

    def printed_by_cancel(self, method, kind):
        reading, ended = threading.Event(), threading.Event()

        def run(requests):
            reading.set()
            return list(requests)

        def requests():
            ended.wait()
            yield from ()

        handlers = {method.name: _server._handler(method, run, lambda: None)}
        with contextlib.redirect_stderr(io.StringIO()) as printed, ThreadPoolExecutor() as pool:
            server = grpc.server(pool, [grpc.method_handlers_generic_handler("m", handlers)])
            port = server.add_insecure_port("127.0.0.1:0")
            server.start()
            with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
                stub = getattr(channel, kind)(f"/m/{method.name}")
                call = getattr(stub, "future", stub)(requests())
                reading.wait()
                server.stop(None).wait()  # this cancels the call
                call.cancel()
                ended.set()
        return printed.getvalue()


class AddressTest(unittest.IsolatedAsyncioTestCase):
    async def test_a_name_leads_past_its_silent_addresses(self):
        async def empty(*_):
            return b""

        methods = {"Version": grpc.unary_unary_rpc_method_handler(empty)}
        server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("diarchy.v1.Diarchy", methods)])
        silent = [self.enterContext(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(2)]
        resolved = "ipv4:" + ",".join(f"127.0.0.1:{port}" for port in [*silent, server.add_insecure_port("127.0.0.1:0")])
        await server.start()
        self.addAsyncCleanup(server.stop, None)
        real = grpc.aio.insecure_channel
        self.enterContext(mock.patch("grpc.aio.insecure_channel", lambda _, options: real(resolved, options)))
        self.enterContext(mock.patch.object(_cluster, "_CONNECT_TIMEOUT", 1))  # gRPC allows no less
        cluster = _cluster.Cluster(_settings.Settings(["db.test:7960"], None, None, 60, 1), lambda: None)
        self.addAsyncCleanup(cluster.close)
        async with asyncio.timeout(60):
            while True:  # on a busy computer, even the last address may be too slow
                with contextlib.suppress(diarchy.Error):
                    if not (await cluster.connect("db.test:7960", 60)).failure:
                        return
                await asyncio.sleep(0.05)
