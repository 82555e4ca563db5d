"""The process of a plugin: the handshake, gRPC and the lane."""

import contextlib
import contextvars
import decimal
import faulthandler
import os
import select
import signal
import socket
import sys
import threading
import time
import traceback
from collections import OrderedDict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NoReturn

import grpc

from .._pb import fsm_pb2 as pb
from ._kinds import service_of
from ._machine import Machine
from ._service import Service, failure

_COOKIE = "d1a7c4b9-replicated-state-machine"
_REQUEST_BYTES_MAX = (64 << 20) + (64 << 10)
_READ_BYTES = 64 << 10
_HOLD = 0.002  # seconds after which the answers to queries go out, although more queries wait


def serve(machine: Callable[[], Machine]) -> NoReturn:
    """Serves a machine of this class to the node that has started the process."""
    if os.environ.get("DIARCHY_PLUGIN") != _COOKIE:
        if path := os.environ.get("DIARCHY_DEBUG_SOCKET"):
            _serve_debugged(machine, path)
        sys.exit("This is a Diarchy plugin, which a node starts. To try it, run this in its project:\n\n  diarchy dev --plugin .")
    if "1" not in os.environ.get("PLUGIN_PROTOCOL_VERSIONS", "1").split(","):
        sys.exit("the node does not support version 1 of the plugin protocol")
    if sys.flags.hash_randomization:
        sys.exit("sets would have another order on each replica: pack the project with 'diarchy plugin build'")
    faulthandler.register(signal.SIGQUIT, chain=True)  # the node sends it to a process that hangs
    sys.stdout = sys.stderr  # the node logs both, but the first line of this one must be the handshake
    sys.breakpointhook = lambda *_, **__: None  # nobody could answer pdb here
    service, directory = service_of(machine()), os.environ["PLUGIN_UNIX_SOCKET_DIR"]

    lane = socket.create_server(f"{directory}/lane", family=socket.AF_UNIX)
    threading.Thread(target=_accept, args=(lane, service, _inheritance()), daemon=True).start()
    with _listening(service, f"{directory}/plugin"):
        os.write(1, os.fsencode(f"1|1|unix|{directory}/plugin|grpc\n"))
        sys.stdin.buffer.read()  # until the node ends, or has closed the machine
        os._exit(0)


def _serve_debugged(machine: Callable[[], Machine], path: str) -> NoReturn:
    """Serves the host that attaches to a socket, and leaves the terminal to the debugger."""
    if sys.flags.hash_randomization:
        sys.exit("sets would have another order than on a node: start the plugin with PYTHONHASHSEED=0")
    os.environ["TZ"] = "UTC0"  # as on a node
    time.tzset()
    sys.stdout = sys.__stdout__  # pdb edits lines only there
    with _listening(service_of(machine()), path):
        print(f"the plugin waits for diarchy at {path}", file=sys.stderr)
        with contextlib.suppress(KeyboardInterrupt):
            threading.Event().wait()
        os._exit(128 + signal.SIGINT)  # without waiting for a thread at a breakpoint


def _inheritance() -> Callable[[], None]:
    """Returns a function that gives another thread the context variables of this one, such as the rounding of decimal.

    In a test, the machine runs in the thread that has imported its module. Here it must see the same.
    """
    decimal.getcontext()  # or each thread would make its own
    variables = contextvars.copy_context()

    def inherit() -> None:
        for variable, value in variables.items():
            variable.set(value)

    return inherit


@contextlib.contextmanager
def _listening(service: Service, path: str) -> Iterator[None]:
    """gRPC removes a socket that is at the path already."""
    server = grpc.server(
        ThreadPoolExecutor(16), _handlers(service), options=[("grpc.max_receive_message_length", _REQUEST_BYTES_MAX)]
    )
    server.add_insecure_port(f"unix:{path}")
    server.start()
    yield  # the server would stop if nothing referred to it


def _handlers(service: Service) -> list[Any]:
    described, inherit = pb.DESCRIPTOR.services_by_name["Machine"], _inheritance()
    methods = {m.name: _handler(m, getattr(service, m.name), inherit) for m in described.methods if hasattr(service, m.name)}
    services = {
        described.full_name: {**methods, "Attend": grpc.unary_stream_rpc_method_handler(_attend)},
        "grpc.health.v1.Health": {"Check": grpc.unary_unary_rpc_method_handler(lambda *_: b"\x08\x01")},  # SERVING
        "plugin.GRPCController": {"Shutdown": grpc.unary_unary_rpc_method_handler(lambda *_: os._exit(0))},
    }
    return [grpc.method_handlers_generic_handler(*each) for each in services.items()]


def _handler(method: Any, run: Callable[..., Any], inherit: Callable[[], None]) -> Any:
    """An exception becomes the reply's failure, since a status of gRPC is only for errors of the transport."""
    request, reply = getattr(pb, method.input_type.name), getattr(pb, method.output_type.name)

    def was_canceled(error: Exception, context: Any) -> bool:
        """A node may cancel any call. That is no fault of the machine, and grpcio logs nothing for it."""
        return isinstance(error, grpc.RpcError) and not context.is_active()

    def unary(message: Any, context: Any) -> Any:
        inherit()  # newer versions of grpcio give each call an empty context
        try:
            return run(message, context.is_active) if method.name in ("Select", "CheckFile") else run(message)
        except Exception as error:
            if was_canceled(error, context):
                raise
            why = failure(error)
            return reply() if method.name == "FreesRoom" else reply(failure=why)

    def stream(message: Any, context: Any) -> Iterator[Any]:
        inherit()
        try:
            yield from run(message)
        except Exception as error:
            if was_canceled(error, context):
                raise
            yield reply(failure=failure(error))

    kind, behaviour = {
        "Apply": (grpc.stream_stream_rpc_method_handler, stream),
        "Snapshot": (grpc.unary_stream_rpc_method_handler, stream),
        "Examples": (grpc.unary_stream_rpc_method_handler, stream),
        "Restore": (grpc.stream_unary_rpc_method_handler, unary),
    }.get(method.name, (grpc.unary_unary_rpc_method_handler, unary))
    return kind(behaviour, request.FromString, reply.SerializeToString)


def _attend(_: bytes, context: Any) -> Iterator[bytes]:
    context.add_callback(lambda: os._exit(0))
    yield b""
    threading.Event().wait()


def _accept(lane: socket.socket, service: Service, inherit: Callable[[], None]) -> None:
    """The node's first connection is for batches, and its second for queries."""

    def batches(connection: socket.socket) -> None:
        requests = (pb.ApplyRequest.FromString(data) for arrived in _receive(connection) for data in arrived)
        for reply in service.Apply(requests):
            connection.sendall(_frame(reply))

    def converse(answer: Callable[[socket.socket], None], connection: socket.socket) -> None:
        inherit()
        try:
            with connection:
                answer(connection)
        except ConnectionError:
            pass  # the node has closed the machine
        except BaseException:  # such as sys.exit in a command, which would end only this thread
            traceback.print_exc()
            os._exit(1)

    with lane:
        for answer in (batches, lambda connection: _answer_queries(connection, service.Query)):
            threading.Thread(target=converse, args=(answer, lane.accept()[0]), daemon=True).start()


def _answer_queries(connection: socket.socket, query: Callable[[Any], Any]) -> None:
    """Queries that arrive together are answered together, so that the node and its client handle fewer messages.

    Between slow queries it reads on, and so starts none that the node has cancelled meanwhile.
    """
    waiting: OrderedDict[int, Any] = OrderedDict()
    held = bytearray()
    for arrived in _receive(connection):
        for request in map(pb.QueryRequest.FromString, arrived):
            if not request.cancel:
                waiting[request.id] = request
            elif waiting.pop(request.id, None) is not None:
                held += _frame(pb.QueryReply(id=request.id, failure=pb.Failure(message="the query was cancelled")))
        while waiting or held:
            until = time.monotonic() + _HOLD
            while waiting:
                held += _frame(query(waiting.popitem(last=False)[1]))
                if len(held) > _READ_BYTES or time.monotonic() > until:
                    break
            connection.sendall(held)
            held = bytearray()
            if waiting and _has_input(connection):
                break


def _has_input(connection: socket.socket) -> bool:
    return bool(select.select([connection], [], [], 0)[0])


def _receive(connection: socket.socket) -> Iterator[list[bytes]]:
    """Yields the messages that each read has completed."""
    buffer = bytearray()
    while more := connection.recv(_READ_BYTES):
        buffer += more
        arrived, start = [], 0
        while start + 4 <= len(buffer):
            size = int.from_bytes(buffer[start : start + 4], "little")
            if size > _REQUEST_BYTES_MAX:
                return
            if (end := start + 4 + size) > len(buffer):
                break
            arrived.append(bytes(memoryview(buffer)[start + 4 : end]))
            start = end
        del buffer[:start]
        if arrived:
            yield arrived


def _frame(reply: Any) -> bytes:
    data: bytes = reply.SerializeToString()
    return len(data).to_bytes(4, "little") + data
