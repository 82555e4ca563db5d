"""One connection to one node."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Protocol

import grpc
from google.protobuf import any_pb2, empty_pb2, message, unknown_fields

from .. import _forks
from .._errors import Error, Happened
from .._frames import is_from_signal_handler
from .._pb import diarchy_pb2 as pb
from .._tracing import current_traceparent
from ._direct import Direct

CLUSTER_HEADER = "diarchy-cluster"
INCARNATION_HEADER = "diarchy-incarnation"

_METHODS = pb.DESCRIPTOR.services_by_name["Diarchy"].methods_by_name
_KINDS = {"Events": "unary_stream", "Stream": "stream_stream", "WatchKeys": "stream_stream"}
_TRACED = {"OpenSession", "Propose", "Query"}  # other calls outlive the span in which they begin, or serve many
_REQUESTS_MAX = 1000  # a node takes 1,024 on a connection, and a ping must never wait for a place
_ADDRESSES_MAX = 8  # of one name, that a link tries in turn
_KEEP_OPEN_EVERY = 20.0  # while a direct connection has all requests, since a node closes idle connections
_PING = b"\x0a\x07clients"  # a HealthCheckRequest for the probe that asks no other node
_OPTIONS = (
    ("grpc.max_receive_message_length", -1),  # the group has the limit; gRPC's error would look like "did not happen"
    ("grpc.max_metadata_size", 1 << 20),  # likewise: errors travel there, and may quote a machine at length
    ("grpc.use_local_subchannel_pool", 1),  # a new link inherits neither a dead connection nor its backoff
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
)
# The statuses that prove, even without a node's own error, that no group got the request.
_NOT_RECEIVED = {
    grpc.StatusCode.UNAUTHENTICATED: "unauthenticated",
    grpc.StatusCode.PERMISSION_DENIED: "denied",
    grpc.StatusCode.UNIMPLEMENTED: "unsupported",
    grpc.StatusCode.INVALID_ARGUMENT: "invalid",
    grpc.StatusCode.RESOURCE_EXHAUSTED: "too_large",
}


class NodeError(Error):
    """An error that a node has sent."""

    def __init__(self, detail: Any) -> None:
        happened = {pb.HAPPENED_NO: Happened.NO, pb.HAPPENED_YES: Happened.YES}.get(detail.happened, Happened.MAYBE)
        super().__init__(detail.message, detail.code, happened, detail.index)
        self.has_leader = bool(detail.leader)
        self.leader: str = detail.leader_addr
        self.last_event = detail.last_event
        self.retry_after: float = detail.retry_after_ms / 1000  # 0 unless an overloaded group has rejected the request
        self.duplicate: bool = detail.duplicate


class Carrier(Protocol):
    """A gRPC call that carries many requests, and stays open between them."""

    call: Any

    @property
    def has_callers(self) -> bool: ...

    def take(self, request: Any, timeout: float) -> asyncio.Future[Any] | None: ...

    def abandon(self, *, is_query: bool) -> None: ...


class Link:
    """A link is never mended: after a failure the cluster makes a new one, and asks again who is at its end."""

    def __init__(self, address: str, credentials: Any, headers: list[tuple[str, str]], connect_timeout: float = 20) -> None:
        self.address = address
        self.opened_at = time.monotonic()
        self.settled = asyncio.Event()  # the node has answered the greeting, or there is a failure
        self.failure: Error | None = None
        self.streams: dict[str, Carrier] = {}  # by group
        self.direct: Direct | None = None
        self.features: list[str] = []  # from the response to the greeting
        self.knows_cluster = False  # the client has reached a node before
        self.incarnation = ""  # of the cluster, as the node has last named it
        self.on_incarnation: Callable[[Link], None] = lambda _: None  # called when that changes, before the answer is used
        self.headers = tuple(headers)
        self._calls: set[Any] = set()
        self._heard = 0
        self._full = False
        target = f"dns:///{address}"  # or a host called "unix" would be a scheme
        # Despite its name, this is the time for each address of a host. Older versions of grpcio try them one by one.
        patience = int(min(connect_timeout, 3600) * 1000)
        options = (*_OPTIONS, ("grpc.min_reconnect_backoff_ms", patience))
        self._channel = (
            grpc.aio.secure_channel(target, credentials, options) if credentials else grpc.aio.insecure_channel(target, options)
        )
        self._process = _forks.this_process()
        _forks.note_opened(self)

    def retire(self) -> None:
        """Takes no new requests, and ends after its last one."""
        self._full = True

    @property
    def spent(self) -> bool:
        """Whether new requests need a new link. On a broken connection they would end as "may have happened"."""
        if self.failure or not self.settled.is_set():
            return False
        return self._full or self._channel.get_state() != grpc.ChannelConnectivity.READY

    @property
    def takes_direct_request(self) -> bool:
        """For any thread."""
        return self.direct is not None and self.direct.is_free and not self._full and not self.failure

    def exchange(self, request: Any, deadline: float) -> Any:
        """Sends a StreamRequest with one call from any thread, and blocks. Returns None if nothing was sent."""
        assert self.direct
        try:
            response = self.direct.exchange(request, deadline)
        except OSError as error:
            if is_from_signal_handler(error):
                raise
            raise self._lost(str(error)) from None
        if response is None:
            return None
        if self.failure:  # the response may be from the old site of a failover
            raise self._lost("the connection was given up")
        if len(response.runs[0].outcomes) != 1:
            raise self._lost("it has answered a call that nobody made")
        self._heard += 1
        return response

    async def greet(self, timeout: float) -> str:
        """Returns the id of the node's cluster."""
        connecting, ready = grpc.ChannelConnectivity.CONNECTING, grpc.ChannelConnectivity.READY
        for _ in range(_ADDRESSES_MAX):
            if self.failure or self._channel.get_state() == ready:
                break
            try:
                return await self._greet_once(timeout)
            except Error as error:  # gRPC may have gone on to the name's next address, which needs time of its own
                if error.happened is Happened.NO or self.failure or self._channel.get_state() not in (connecting, ready):
                    raise
        return await self._greet_once(timeout)

    async def _greet_once(self, timeout: float) -> str:
        with self.call("Version", pb.VersionRequest(), timeout) as call:
            self.features = list((await self.receive(call)).features)
            return (await self._read_headers(call)).get(CLUSTER_HEADER, "")

    async def ask(self, method: str, request: Any, timeout: float) -> Any:
        with self.call(method, request, timeout) as call:
            answer = await self.receive(call)
            await self._read_headers(call)
            return answer

    async def _read_headers(self, call: Any) -> dict[str, str]:
        headers: dict[str, str] = dict(tuple(await self.receive(call.initial_metadata())))
        self.note_incarnation(headers.get(INCARNATION_HEADER, ""))
        return headers

    def note_incarnation(self, named: str) -> None:
        if named > self.incarnation:
            self.incarnation = named
            self.on_incarnation(self)

    def require(self, incarnation: str) -> None:
        """Makes nodes of earlier incarnations refuse the next calls."""
        self.headers = tuple({**dict(self.headers), INCARNATION_HEADER: incarnation}.items())

    @contextlib.contextmanager
    def call(self, method: str, request: Any, timeout: float | None = None) -> Iterator[Any]:
        """Starts a call of any kind. Pass whatever you await of it through receive."""
        if self.failure:
            raise Error(self.failure.message, self.failure.code)
        kind = getattr(self._channel, _KINDS.get(method, "unary_unary"))
        answer = getattr(pb, _METHODS[method].output_type.name)
        start = kind(f"/diarchy.v1.Diarchy/{method}", lambda m: m.SerializeToString(), answer.FromString)
        headers = self.headers
        if method in _TRACED and (traceparent := current_traceparent()):
            headers += (("traceparent", traceparent),)
        call = start(request, timeout=timeout, metadata=headers)
        self._calls.add(call)
        self._full |= len(self._calls) >= _REQUESTS_MAX
        try:
            yield call
        finally:
            if self._process == _forks.this_process():  # a child must not write to its parent's socket
                self._calls.discard(call)
                call.cancel()

    async def receive(self, step: Awaitable[Any]) -> Any:
        task = asyncio.current_task()
        assert task
        cancellations = task.cancelling()
        try:
            answer = await step
        except grpc.aio.AioRpcError as status:
            if (detail := _detail(status)) is not None:
                self._heard += 1
                raise NodeError(detail) from None
            if self.knows_cluster and status.code() == grpc.StatusCode.UNIMPLEMENTED:  # as from an ingress without backends
                raise Error(f"{self.address} has no route to a node: {status.details()}", "unavailable") from None
            if code := _NOT_RECEIVED.get(status.code()):
                raise Error(status.details(), code) from None
            raise self._lost(status.details()) from None
        except asyncio.CancelledError:
            if not self.failure or task.cancelling() > cancellations:
                raise
            raise self._lost("the connection was given up") from None  # fail has cancelled the call, and nobody the task
        if answer is grpc.aio.EOF or answer is None:
            raise self._lost("the node ended the call")
        self._heard += 1
        self.note_incarnation(getattr(answer, "incarnation", ""))
        return answer

    def _lost(self, why: str) -> Error:
        return Error(f"no answer from {self.address}: {why}", "outcome_unknown", Happened.MAYBE)

    async def attend(self, dead_after: float) -> None:
        """Returns when the link is of no more use, or raises if the node is silent. A slow node still answers pings."""
        pinged_at = time.monotonic()
        while not self.failure and (self.is_awaited() or not self.spent):
            heard = self._heard
            await asyncio.sleep(dead_after / 2)
            is_due = self._heard == heard and self.is_awaited()
            if self.direct:
                self.direct.expire()
                is_due |= self.direct.is_connected and time.monotonic() - pinged_at >= _KEEP_OPEN_EVERY
            if is_due and not self.failure:
                pinged_at = time.monotonic()
                ping = self._channel.unary_unary("/grpc.health.v1.Health/Check")  # the one call that no rate limit counts
                try:
                    await self.receive(ping(_PING, timeout=dead_after, metadata=self.headers))
                except Error:
                    if self._heard == heard:
                        raise

    def is_awaited(self) -> bool:
        if self.direct and self.direct.is_connected and not self.direct.is_free:
            return True
        return bool(self._calls - {stream.call for stream in self.streams.values() if not stream.has_callers})

    def fail(self, why: Error) -> None:
        self.failure = self.failure or Error(why.message, why.code)  # a traceback would keep gRPC's objects: see _forks
        self.settled.set()
        if self.direct:
            self.direct.close()
        for call in list(self._calls):
            call.cancel()

    async def close(self) -> None:
        self.fail(Error(f"the connection to {self.address} was closed", "unavailable"))
        channel, self._channel = self._channel, None
        _forks.note_closed(self)
        if channel:
            await channel.close()


def _detail(status: Any) -> Any:
    """The node's error in field 3 of a google.rpc.Status, whose own class would need two more packages."""
    data = dict(tuple(status.trailing_metadata() or ())).get("grpc-status-details-bin", b"")
    with contextlib.suppress(message.DecodeError, TypeError):
        for field in unknown_fields.UnknownFieldSet(empty_pb2.Empty.FromString(data)):
            if field.field_number == 3 and any_pb2.Any.FromString(field.data).Unpack(detail := pb.Error()):
                return detail
    return None
