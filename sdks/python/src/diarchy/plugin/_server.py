"""The process of a plugin: the handshake, gRPC and the lane."""

import contextlib
import contextvars
import decimal
import faulthandler
import os
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NoReturn

import grpc

from .._pb import fsm_pb2 as pb
from ._machine import Machine
from ._service import Service, failure

_COOKIE = "d1a7c4b9-replicated-state-machine"
_REQUEST_BYTES_MAX = (64 << 20) + (64 << 10)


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
    service, directory = Service(machine()), os.environ["PLUGIN_UNIX_SOCKET_DIR"]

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
    with _listening(Service(machine()), path):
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


def _handler(method: Any, run: Callable[[Any], Any], inherit: Callable[[], None]) -> Any:
    """An exception becomes the reply's failure, since a status of gRPC is only for errors of the transport."""
    request, reply = getattr(pb, method.input_type.name), getattr(pb, method.output_type.name)

    def unary(message: Any, _: Any) -> Any:
        inherit()  # newer versions of grpcio give each call an empty context
        try:
            return run(message)
        except Exception as error:
            why = failure(error)
            return reply() if method.name == "FreesRoom" else reply(failure=why)

    def stream(message: Any, _: Any) -> Iterator[Any]:
        inherit()
        try:
            yield from run(message)
        except Exception as error:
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

    def queries(requests: Iterator[Any]) -> Iterator[Any]:
        return (service.Query(request) for request in requests if not request.cancel)

    def converse(*args: Any) -> None:
        inherit()
        _converse(*args)

    with lane:
        for message, answer in ((pb.ApplyRequest, service.Apply), (pb.QueryRequest, queries)):
            threading.Thread(target=converse, args=(lane.accept()[0], message, answer), daemon=True).start()


def _converse(connection: socket.socket, message: Any, answer: Callable[[Iterator[Any]], Iterator[Any]]) -> None:
    def requests() -> Iterator[Any]:
        with connection.makefile("rb") as stream:
            while len(head := stream.read(4)) == 4:
                size = int.from_bytes(head, "little")
                if size > _REQUEST_BYTES_MAX or len(data := stream.read(size)) < size:
                    return
                yield message.FromString(data)

    try:
        with connection:
            for reply in answer(requests()):
                data = reply.SerializeToString()
                connection.sendall(len(data).to_bytes(4, "little") + data)
    except ConnectionError:
        pass  # the node has closed the machine
    except BaseException:  # such as sys.exit in a command, which would end only this thread
        traceback.print_exc()
        os._exit(1)
