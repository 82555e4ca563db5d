"""What the client sends together, as a node sees it."""

import asyncio
import time
import unittest
from unittest import mock

import grpc

import diarchy
from diarchy import aio
from diarchy._pb import diarchy_pb2 as pb
from diarchy.aio import _retry, _stream


class Node:
    """It answers a call with its data, unless that begins with "hold"."""

    def __init__(self):
        self.alone, self.messages, self.abandoned = [], [], []
        self.streams = self.opened = 0
        self.refuses = False
        self.failures = []  # for the next calls on a stream; the last one stays

    async def start(self, **replaced):
        def empty(answer):
            async def serve(*_):
                return answer.SerializeToString()

            return grpc.unary_unary_rpc_method_handler(serve)

        methods = {
            name: empty(getattr(pb, name + "Response")()) for name in ("Version", "ListNodes", "OpenSession", "CloseSession")
        }
        methods.update({name: grpc.unary_unary_rpc_method_handler(serve) for name, serve in replaced.items()})
        for name in ("Propose", "Query"):
            methods[name] = grpc.unary_unary_rpc_method_handler(self.single, getattr(pb, name + "Request").FromString)
        methods["Stream"] = grpc.stream_stream_rpc_method_handler(self.stream, pb.StreamRequest.FromString)
        self.server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("diarchy.v1.Diarchy", methods)])
        address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        await self.server.start()
        return address

    async def single(self, request, _):
        self.alone.append(request.data)
        return (pb.ProposeResponse if type(request) is pb.ProposeRequest else pb.QueryResponse)(
            value=request.data
        ).SerializeToString()

    async def stream(self, messages, context):
        self.opened += 1
        if self.refuses:
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, "no streams")
        self.streams += 1
        try:
            async for message in messages:
                self.abandoned += message.abandoned
                self.messages += [message] if message.runs else []
                calls = [call for call in calls_of(message) if not call.data.startswith(b"hold")]
                if any(call.data == b"break" for call in calls):
                    await context.abort(
                        grpc.StatusCode.RESOURCE_EXHAUSTED, "of a single call, this means that it has not happened"
                    )
                if calls and self.failures:
                    failure = self.failures.pop(0) if len(self.failures) > 1 else self.failures[0]
                    outcomes = [{"id": c.id, "failure": {**failure, "happened": pb.HAPPENED_NO}} for c in calls]
                    yield pb.StreamResponse(runs=[{"outcomes": outcomes}]).SerializeToString()
                elif calls or not message.runs:
                    yield pb.StreamResponse(
                        runs=[{"outcomes": [{"id": c.id, "value": c.data} for c in calls]}]
                    ).SerializeToString()
        finally:
            self.streams -= 1

    def sent(self):
        return [[call.data for call in calls_of(message)] for message in self.messages]


def calls_of(message):
    return [call for run in message.runs for call in (*run.proposals, *run.reads)]


async def until(holds):
    async with asyncio.timeout(60):
        while not holds():
            await asyncio.sleep(0.005)


class GreetingTest(unittest.IsolatedAsyncioTestCase):
    async def test_session_opens_during_the_greeting_but_no_command_is_sent(self):
        node, opened = Node(), asyncio.Event()

        async def open_session(*_):
            opened.set()
            return b""

        async def refuse(_, context):
            await opened.wait()
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "a stranger")

        address = await node.start(OpenSession=open_session, Version=refuse)
        self.addAsyncCleanup(node.server.stop, None)
        async with aio.Client(address, timeout=60, dead_after=60) as client:
            with self.assertRaisesRegex(diarchy.Error, "a stranger.*happened: no"):
                await client.group("g").propose("first")
        self.assertEqual(node.alone, [])


class StreamTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.enterContext(mock.patch.multiple(_stream, _QUIET=3600, _DEADLINE_STEP=0.01))
        self.node = Node()
        address = await self.node.start()
        self.addAsyncCleanup(self.node.server.stop, None)
        self.client = await self.enterAsyncContext(aio.Client(address, timeout=60, dead_after=60))
        self.group = self.client.group("g")

    async def open(self, name="g"):
        await self.client.group(name).propose("first")
        (link,) = self.client._scopes.current().cluster._open
        await until(lambda: link.streams[name]._open)
        self.node.alone.clear()
        return link.streams[name]

    def take(self, stream, data, timeout=60):
        return stream.take(pb.ProposeRequest(data=data), timeout)

    async def fate(self, answer):
        with self.assertRaises(diarchy.Error) as caught:
            await answer
        return caught.exception.code, caught.exception.happened

    async def test_calls_that_wait_share_a_message(self):
        await self.open()
        _stream._DEADLINE_STEP = 1e12
        after = diarchy.Token(bytes(16), 7)
        calls = [
            *(self.group.propose(i) for i in range(9)),
            self.group.query(9),
            self.group.query(10, consistency="stale", after=after),
        ]
        self.assertEqual([result.json() for result in await asyncio.gather(*calls)], list(range(11)))
        ((commands, queries),) = (message.runs for message in self.node.messages)
        self.assertEqual((commands.acked_below, [p.seq for p in commands.proposals]), (2, list(range(2, 11))))
        reads = [(read.consistency, read.HasField("after"), read.after.number) for read in queries.reads]
        self.assertEqual(reads, [(pb.CONSISTENCY_LINEARIZABLE, False, 0), (pb.CONSISTENCY_STALE, True, 7)])

    async def test_node_learns_each_timeout(self):
        await self.open()
        await asyncio.gather(self.group.propose("a", timeout=100), self.group.propose("b", timeout=500))
        self.assertEqual([-(-message.timeout_ms // 100_000) for message in self.node.messages], [1, 5])

    async def test_each_group_has_a_stream_up_to_a_limit(self):
        with mock.patch.object(_stream, "_STREAMS_MAX", 2):
            first = await self.open("a")
            self.assertIsNot(first, await self.open("b"))
            await self.group.propose("alone")
        self.assertEqual(list(first._link.streams), ["a", "b"])

    async def test_what_does_not_fit_goes_alone(self):
        stream, long, held = await self.open(), b"x" * 70_000, b"hold" * 15_000
        await self.group.propose(long)
        answers = list(iter(lambda: self.take(stream, held), None))
        await until(lambda: sum(map(len, self.node.sent())) == (1 << 20) // len(held))
        for answer in answers:
            answer.cancel()  # the node still has them
        await self.group.propose(held)
        self.assertEqual(self.node.alone, [long, held])

    async def test_cancelled_query_ends_its_stream_after_the_other_calls(self):
        for others in (0, 1):
            stream = await self.open()
            query = asyncio.create_task(self.group.query("hold"))
            await until(lambda stream=stream: any(call.request is None for call in stream._calls.values()))
            answers = [self.take(stream, b"other") for _ in range(others)]
            query.cancel()
            self.assertEqual([(await answer).value for answer in answers], [b"other"] * others)
            await until(lambda: self.node.streams == 0)

    async def test_node_hears_of_a_cancelled_command(self):
        await self.open()
        command = asyncio.create_task(self.group.propose("hold"))
        await until(self.node.sent)
        command.cancel()
        await until(lambda: self.node.abandoned == [calls_of(self.node.messages[0])[0].id])

    async def test_rejection_is_final_if_its_pause_does_not_fit(self):
        await self.open()
        self.node.failures = [{"code": "busy", "retry_after_ms": ms} for ms in (1, 40_000)]
        self.assertEqual(await self.fate(self.group.propose("a")), ("busy", "no"))
        self.assertEqual(self.node.sent(), [[b"a"], [b"a"]])

    async def test_rejection_near_the_deadline_is_final(self):
        await self.open()
        self.node.failures = [{"code": "busy", "retry_after_ms": 1}]
        with mock.patch.object(_retry, "_RETRY_RESERVE_MAX", 200), mock.patch.object(_retry.Attempts, "left", 60):
            self.assertEqual(await self.fate(self.group.propose("a", timeout=1000)), ("busy", "no"))

    async def test_redirect_does_not_hide_why_the_time_ran_out(self):
        await self.open()
        redirect = {"code": "not_leader", "leader": "n2"}
        for said, code in ((["deadline"], "deadline"), (["busy", "deadline"], "busy")):
            self.node.failures = [
                redirect,
                *({"code": each} for each in said),
                redirect if code == "deadline" else {"code": "deadline"},
            ]
            attempts = _retry.Attempts(self.client._scopes.current().route("g"), 60)
            query = asyncio.create_task(attempts.ask("Query", pb.QueryRequest(group="g", data=b"slow")))
            sent = len(self.node.messages) + len(self.node.failures)
            await until(lambda sent=sent: len(self.node.messages) > sent)
            attempts._deadline = 0
            self.assertEqual(await self.fate(query), (code, "no"))

    async def test_call_that_is_given_up_in_the_queue_is_not_sent(self):
        stream = await self.open()
        self.take(stream, b"cancelled").cancel()
        self.assertEqual(await self.fate(self.take(stream, b"late", 0)), ("deadline", "no"))
        await self.take(stream, b"kept")
        self.assertEqual((self.node.sent(), stream._bytes), ([[b"kept"]], 0))

    async def test_each_call_has_its_own_deadline(self):
        stream = await self.open()
        patient, second, first = (self.take(stream, b"hold", timeout) for timeout in (3600, 0.2, 0.1))
        for answer in (first, second):
            await self.fate(asyncio.wait_for(answer, 60))
        self.assertFalse(patient.done())
        patient.cancel()

    async def test_answer_counts_that_came_while_the_loop_was_blocked(self):
        stream = await self.open()
        answer = self.take(stream, b"hold")
        await until(self.node.sent)
        with mock.patch.object(stream._loop, "time", return_value=time.monotonic() + 100):
            stream._expire(False)
        stream._deliver(pb.StreamResponse(runs=[{"outcomes": [{"id": 1, "value": b"in time"}]}]))
        self.assertEqual((await answer).value, b"in time")

    async def test_broken_stream_tells_sent_from_unsent(self):
        stream = await self.open()
        sent = self.take(stream, b"hold")
        await until(self.node.sent)
        unsent = self.take(stream, b"never")
        stream.call.cancel()
        self.assertEqual([await self.fate(sent), await self.fate(unsent)], [("outcome_unknown", "maybe"), ("unavailable", "no")])

    async def test_error_of_a_stream_is_not_that_of_its_calls(self):
        await self.open()
        self.assertEqual((await self.group.propose("break")).value, b"break")
        self.assertEqual((self.node.sent(), self.node.alone), ([[b"break"]], [b"break"]))

    async def test_refused_stream_costs_no_call(self):
        self.node.refuses = True
        await self.group.propose(0)
        await until(lambda: self.node.opened)
        for i in range(1, 20):
            await self.group.propose(i)
        self.assertEqual((len(self.node.alone), self.node.opened), (20, 1))

    async def test_quiet_stream_ends_after_its_last_caller(self):
        stream = await self.open()
        held = self.take(stream, b"hold")
        await until(self.node.sent)
        stream._watch()
        self.assertIsNot(await self.open(), stream)
        self.assertEqual((self.node.streams, held.done()), (2, False))
        held.cancel()
        stream._watch()
        await until(lambda: self.node.streams == 1)

    async def test_node_is_only_pinged_while_somebody_waits(self):
        stream = await self.open()
        self.assertFalse(stream._link.is_awaited())
        held = self.take(stream, b"hold")
        self.assertTrue(stream._link.is_awaited())
        held.cancel()

    async def test_close_ends_the_calls_and_the_stream(self):
        await self.open()
        calls = [asyncio.create_task(call("hold")) for call in (self.group.propose, self.group.query)]
        await until(lambda: sum(map(len, self.node.sent())) == 2)
        await self.client.close()
        self.assertEqual([await self.fate(call) for call in calls], [("closed", "maybe"), ("closed", "no")])
        await until(lambda: not self.node.streams)

    async def test_close_leaves_no_timer(self):
        stream = await self.open()
        await self.group.propose("a")
        await self.client.close()
        timers = [timer for timer in stream._loop._scheduled if getattr(timer._callback, "__self__", None) is stream]
        self.assertEqual(timers, [])
