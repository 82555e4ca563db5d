"""Write a Diarchy state machine in Python: subclass Machine and pass it to serve().

This file implements the plugin protocol (docs/reference/plugin-protocol.md); counter.py is an
example that uses it. It needs gRPC and protobuf (Debian: python3-grpcio and
python3-protobuf). fsm_pb2.py is generated from plugins/fsmpb/fsm.proto.
"""

import os
import sys

COOKIE = "d1a7c4b9-replicated-state-machine"

if os.environ.get("DIARCHY_PLUGIN") == COOKIE and os.environ.get("PYTHONHASHSEED") != "0":
    # The order of a set of strings differs between processes, unless this variable is
    # set. Python reads it only at its start, so start it again.
    os.execve(sys.executable, [sys.executable] + sys.argv, {**os.environ, "PYTHONHASHSEED": "0"})

import faulthandler
import signal
import socket
import threading
import traceback
from concurrent import futures

import grpc

import fsm_pb2 as pb

CHUNK_BYTES = 1 << 20  # the largest message, unless a single item is larger
RESULT_BYTES_MAX = 4 << 20
COMMAND_BYTES_MAX = 64 << 20
ROOM = 64 << 10  # for the fields around an item in its message


class Refused(Exception):
    """An application error. It is the answer to the command, which was executed.

    Every replica must raise it with the same text.
    """


def check_quota(command, size, after):
    """Raises Refused if the command may not change the state's size from size to after."""
    if command.quota and after > command.quota and after > size:
        raise Refused("over the group's quota: the state would grow from %d to %d bytes, and the quota is %d; nothing was changed: "
                      "delete data, or raise the quota with 'diarchy group quota'" % (size, after, command.quota))


class Machine:
    """One replica's copy of the state.

    Every replica gets the same commands in the same order. All must reach the same state
    and return the same answers. So a machine must not use the clock, random numbers or
    anything from outside; each command brings its time. After any exception except Refused
    the machine is lost, and a new process replaces it.

    No two methods run at the same time.
    """

    name = ""
    version = "1"
    # A machine that enforces the group's quota keeps the size of its state here, in bytes, and
    # calls check_quota before it changes anything. Equal states must have equal sizes.
    size = None
    # A machine may define invariant(self, last), which raises an exception if something does not
    # hold that always must. last.entry and last.result are the last command, or empty.
    invariant = None

    def apply(self, command):
        """Executes command.data and returns the answer as bytes, or raises Refused.
        command.index is its number, command.time its time in Unix nanoseconds."""
        raise NotImplementedError

    def query(self, query):
        """Returns the answer to query.data. It must not change the state."""
        raise NotImplementedError

    def frees_room(self, data):
        """Returns whether a command may be executed while a node is short of memory or
        disk: only if it helps to delete data. It must not change the state."""
        return False

    def snapshot(self):
        """Returns the whole state as bytes. Equal states must give equal bytes."""
        raise NotImplementedError

    def restore(self, state):
        """Replaces the whole state with the one that snapshot returned."""
        raise NotImplementedError


def serve(machine):
    """Serves machine to the node that started this process. It does not return."""
    if os.environ.get("DIARCHY_PLUGIN") != COOKIE:
        sys.exit("This is a Diarchy plugin, which a Diarchy node starts. To try it:\n\n  diarchy dev --plugin %s" % sys.argv[0])
    if "1" not in os.environ.get("PLUGIN_PROTOCOL_VERSIONS", "1").split(","):
        sys.exit("the node does not support version 1 of the plugin protocol")

    faulthandler.register(signal.SIGQUIT, all_threads=True, chain=True)  # the node sends it to a hung process
    directory = os.environ["PLUGIN_UNIX_SOCKET_DIR"]
    service = _Service(machine, _listen(directory))
    # Apply and Attend each occupy a thread until the process ends.
    server = grpc.server(futures.ThreadPoolExecutor(max_workers=16), options=[
        ("grpc.max_receive_message_length", COMMAND_BYTES_MAX + ROOM),
        ("grpc.max_send_message_length", RESULT_BYTES_MAX + ROOM),
    ])
    server.add_generic_rpc_handlers([service.handlers(), *_go_plugin()])
    address = os.path.join(directory, "plugin")
    server.add_insecure_port("unix:" + address)
    server.start()
    print("1|1|unix|%s|grpc" % address, flush=True)
    sys.stdout.reconfigure(line_buffering=True)  # the node logs each line from now on

    sys.stdin.buffer.read()  # returns when the node ends or has closed the machine
    os._exit(0)


def _go_plugin():
    """The calls that hashicorp/go-plugin makes to every plugin: a health check and a shutdown."""
    def service(name, method, f):
        return grpc.method_handlers_generic_handler(name, {method: grpc.unary_unary_rpc_method_handler(f)})

    return [
        service("grpc.health.v1.Health", "Check", lambda request, context: b"\x08\x01"),  # SERVING
        service("plugin.GRPCController", "Shutdown", lambda request, context: os._exit(0)),
    ]


def _listen(directory):
    lane = socket.socket(socket.AF_UNIX)
    lane.bind(os.path.join(directory, "lane"))
    lane.listen(1)
    return lane


class _Service:
    """Implements the service Machine."""

    def __init__(self, machine, lane):
        self.machine = machine
        self.lane = lane
        self.lock = threading.Lock()  # so that a query never sees a half-executed command

    def handlers(self):
        def method(kind, f, request):
            return kind(f, request.FromString, lambda reply: reply.SerializeToString())

        return grpc.method_handlers_generic_handler("diarchy.plugin.v1.Machine", {
            "Open": method(grpc.unary_unary_rpc_method_handler, self.open, pb.OpenRequest),
            "Apply": method(grpc.stream_stream_rpc_method_handler, self.apply, pb.ApplyRequest),
            "Query": method(grpc.unary_unary_rpc_method_handler, self.query, pb.QueryRequest),
            "FreesRoom": method(grpc.unary_unary_rpc_method_handler, self.frees_room, pb.FreesRoomRequest),
            "Invariant": method(grpc.unary_unary_rpc_method_handler, self.invariant, pb.InvariantRequest),
            "Snapshot": method(grpc.unary_stream_rpc_method_handler, self.snapshot, pb.SnapshotRequest),
            "Restore": method(grpc.stream_unary_rpc_method_handler, self.restore, pb.RestoreRequest),
            "Close": method(grpc.unary_unary_rpc_method_handler, self.close, pb.CloseRequest),
            "Attend": method(grpc.unary_stream_rpc_method_handler, self.attend, pb.AttendRequest),
        })

    def open(self, request, context):
        threading.Thread(target=self.serve_lane, daemon=True).start()
        return pb.OpenReply(name=self.machine.name, version=self.machine.version, lane=True,
                            capabilities=pb.Capabilities(quota=self.machine.size is not None, invariant=self.machine.invariant is not None),
                            state_bytes=self.machine.size)

    def apply(self, requests, context=None):
        """Executes batches and answers each. A batch has one or more requests."""
        commands = []
        for request in requests:
            commands.extend(request.entries)
            if not request.last:
                continue
            try:  # results are sent as they are made, because thousands of them can be large
                yield from _replies(request.batch, self.machine, (self.execute(c) for c in commands))
            except Exception as e:
                yield pb.ApplyReply(batch=request.batch, last=True, failure=_failure(e))
                return
            commands = []

    def execute(self, command):
        with self.lock:
            try:
                value, err = self.machine.apply(command), b""
            except Refused as e:
                value, err = b"", _text(e)
        size = len(value) + len(err)
        if size > RESULT_BYTES_MAX:
            value, err = b"", b"result too large (%d > %d)" % (size, RESULT_BYTES_MAX)
        return pb.Result(value=value, err=err)

    def serve_lane(self):
        """Serves Apply without gRPC, which is several times faster."""
        connection, _ = self.lane.accept()
        self.lane.close()
        stream = connection.makefile("rwb")

        def requests():
            while len(head := stream.read(4)) == 4:
                yield pb.ApplyRequest.FromString(stream.read(int.from_bytes(head, "little")))

        for reply in self.apply(requests()):
            message = reply.SerializeToString()
            stream.write(len(message).to_bytes(4, "little") + message)
            stream.flush()
        connection.shutdown(socket.SHUT_RDWR)

    def query(self, request, context):
        try:
            with self.lock:
                value = self.machine.query(request)
            if len(value) > RESULT_BYTES_MAX:
                raise Refused("answer too large (%d > %d)" % (len(value), RESULT_BYTES_MAX))
            return pb.QueryReply(value=value)
        except Exception as e:
            return pb.QueryReply(failure=_failure(e))

    def frees_room(self, request, context):
        with self.lock:
            return pb.FreesRoomReply(frees=self.machine.frees_room(request.command))

    def invariant(self, request, context):
        try:
            with self.lock:
                self.machine.invariant(request)
            return pb.InvariantReply()
        except Exception as e:
            return pb.InvariantReply(broken=_failure(e))

    def snapshot(self, request, context):
        try:
            with self.lock:
                state = self.machine.snapshot()
        except Exception as e:
            yield pb.SnapshotReply(failure=_failure(e))
            return
        yield pb.SnapshotReply(captured=True)
        for i in range(0, len(state), CHUNK_BYTES):
            yield pb.SnapshotReply(chunk=state[i:i + CHUNK_BYTES])
        yield pb.SnapshotReply(end=True, size=len(state))

    def restore(self, requests, context):
        state, ended = bytearray(), False
        for request in requests:
            if request.abort:
                return pb.RestoreReply(failure=pb.Failure(message=request.abort))
            state += request.chunk
            ended = request.end and request.size == len(state)
        if not ended:
            return pb.RestoreReply(failure=pb.Failure(message="the snapshot was cut short"))
        try:
            with self.lock:
                self.machine.restore(bytes(state))
            return pb.RestoreReply(state_bytes=self.machine.size)
        except Exception as e:
            return pb.RestoreReply(failure=_failure(e))

    def close(self, request, context):
        return pb.CloseReply()  # the node closes standard input next

    def attend(self, request, context):
        """Runs until the node ends, and then ends this process."""
        gone = threading.Event()
        context.add_callback(gone.set)
        yield pb.AttendReply()
        gone.wait()
        os._exit(0)


def _replies(batch, machine, results):
    """Yields all results in as few messages as CHUNK_BYTES allows; a tick has one result."""
    part, size = pb.ApplyReply(batch=batch), 0
    for result in results:
        n = result.ByteSize()
        if size and size + n > CHUNK_BYTES:
            yield part
            part, size = pb.ApplyReply(batch=batch), 0
        part.results.append(result)
        size += n
    if not part.results:
        part.results.append(pb.Result())
    part.last, part.state_bytes = True, machine.size or 0
    yield part


def _failure(error):
    if isinstance(error, NotImplementedError):
        return pb.Failure(unsupported=True, message="not supported by this machine")
    if not isinstance(error, Refused):
        traceback.print_exception(error)  # to the node's log
    return pb.Failure(message=(_text(error) or type(error).__name__.encode()).decode())


def _text(error):
    """Returns an error's text as UTF-8, even if it contains invalid characters."""
    return str(error).encode(errors="replace")
