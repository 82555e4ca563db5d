"""The nodes that a client knows, and its links to them."""

import asyncio
import functools
import itertools
import logging
import math
import random
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from .._errors import Error, Happened
from .._frames import Connection, are_sockets_usable
from .._pb import diarchy_pb2 as pb
from ._direct import Direct
from ._link import CLUSTER_HEADER, Link
from ._settings import ADDRESS, Settings
from ._zone import Zone

T = TypeVar("T")

_NO_CLUSTER = "00000000-0000-0000-0000-000000000000"
_LEARNED_MAX = 64
_CONNECT_TIMEOUT = 5.0
_RECONNECT_AFTER = 0.25
_REDIAL_AFTER = 2.0  # the least age of a link that is replaced because its node cannot serve
_PROBE_PAUSE_MAX = 600.0
_REFRESH_EVERY = 10.0
_REFRESH_IDLE_MAX = 600.0  # so that a client which nobody closes does not keep its connection for ever
_SILENCE = 30.0  # without a request or a renewal of the node list
_REPORT_EVERY = 60.0
_LINGER = 0.01  # grpcio's thread reports the end of cancelled calls to their loop, and logs an error if that has closed

_log = logging.getLogger("diarchy")


class Cluster:
    """Any address may lead to another cluster by now, so all requests name the client's cluster.

    That is the first one that a configured address has named, for the client's whole life.
    They also name its latest incarnation, so that the old site of a failover refuses them.

    Behind a load balancer, learned addresses may be unreachable. A request waits for an unproven one only after
    it has failed elsewhere. If that fails too, all unproven ones count as down, and are tested in the background.
    """

    def __init__(self, settings: Settings, on_silence: Callable[[], None]) -> None:
        self.timeout, self.dead_after = settings.timeout, settings.dead_after
        self._connect_timeout = max(_CONNECT_TIMEOUT, self.dead_after)
        self.closed = False
        self.zone = Zone(settings.zone) if settings.zone else None
        self.features: set[str] = set()  # those that any node has confirmed for the whole cluster
        self._configured = random.sample(settings.addresses, len(settings.addresses))
        self._learned: list[str] = []  # oldest first
        self._id = ""
        self._incarnation = ""
        self._refreshing = False
        self._used_at = self._reported_at = -math.inf
        self._links: dict[str, Link] = {}  # for new requests
        self._open: set[Link] = set()  # also the spent ones
        self._down: set[str] = set()  # until a new link works
        self._unproven: set[str] = set()  # learned, and no link has worked yet
        self._probed_at: dict[str, tuple[float, float]] = {}  # first and last, by probe_seldom
        self._tasks: set[asyncio.Task[Any]] = set()
        self._headers, self._credentials = settings.headers, settings.credentials
        self._may_use = settings.may_use
        self._has_unusable = False  # a node has named an address to which the token must not go
        self._is_blocking = settings.is_blocking
        self._on_silence = on_silence
        self._active_at = time.monotonic(), time.time()
        self._is_dropped = False

    def note_activity(self) -> None:
        """Replaces the connections and implicit sessions after a silence.

        The process may have been frozen meanwhile, and even cloned. A frozen host's monotonic clock may stand still.
        """
        if not self._stay_active():
            self._retire_links()
            self._on_silence()
            self._active_at = time.monotonic(), time.time()  # only now may other threads go on

    def _stay_active(self) -> bool:
        """Returns False after a silence."""
        before, now = self._active_at, (time.monotonic(), time.time())
        if now[0] - before[0] >= _SILENCE or now[1] - before[1] >= _SILENCE:
            return False
        self._active_at = now
        return True

    def direct_link(self, address: str) -> Link | None:
        """Like connect, for any thread. Returns None unless the link takes a direct request, and the loop has nothing to do."""
        if self.closed or not self._refreshing or not self._stay_active():
            return None
        self._used_at = self._active_at[0]
        link = self._links.get(address)
        return link if link and link.takes_direct_request else None

    def first_link(self) -> Link | None:
        """Starts to connect to a configured address, unless the client has done so before."""
        if self.closed or self._open or self._used_at > -math.inf:
            return None
        self.note_activity()
        return self._link(self._configured[0])

    def disconnect(self) -> None:
        """For a client that the program has dropped. Its connections close as soon as they have no requests."""
        self._is_dropped = True
        self._retire_links()

    def _retire_links(self) -> None:
        for link in self._open:
            link.retire()
        self._links.clear()

    def check_open(self) -> None:
        if self.closed:
            raise Error("the client has been closed", "closed")

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Runs work that must outlive its caller, but not the client."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def after(self, address: str) -> str:
        """The next node in turn; one that is down only if all are, and then no unproven one."""
        known = self._configured + self._learned
        start = known.index(address) + 1 if address in known else 0
        turn = known[start:] + known[:start]
        return next(filter(self.usable, turn), "") or next(each for each in turn if each not in self._unproven)

    def works(self, address: str) -> bool:
        """Whether a request should leave a node that answers for this one."""
        return self._knows(address) and address not in self._down and address not in self._unproven

    def redial(self, address: str) -> None:
        """For a node that cannot serve. If no learned address works, a load balancer may pass a new link to another."""
        link = self._links.get(address)
        is_balanced = (self._learned or self._has_unusable) and len(self._learned) == len(self._unproven)
        if is_balanced and link and link.settled.is_set() and time.monotonic() - link.opened_at >= _REDIAL_AFTER:
            link.retire()

    def probe(self, address: str) -> None:
        """Connects in the background."""
        if self._knows(address) and not self.closed:
            self._link(address)

    def probe_seldom(self, address: str) -> None:
        """Like probe, while requests succeed without this node. For an unproven one, the pauses double.

        Behind a proxy with another CA it never works, and gRPC prints each failed handshake.
        """
        if address in self._unproven:
            now = time.monotonic()
            first, last = self._probed_at.get(address, (now, now))
            if now - last < min(last - first, _PROBE_PAUSE_MAX):
                return
            self._probed_at[address] = first, now
        self.probe(address)

    def usable(self, address: str) -> bool:
        """Whether a node is worth an attempt. If it is down, this finds out in the background when it is back."""
        if address in self._down:
            self.probe(address)
            return False
        return self._knows(address)

    def _knows(self, address: str) -> bool:
        return address in self._configured or address in self._learned

    def learn(self, address: str) -> None:
        if self._knows(address) or not ADDRESS.fullmatch(address):
            return
        if not self._may_use(address):
            self._has_unusable = True
            return
        self._learned.append(address)
        self._unproven.add(address)
        if len(self._learned) > _LEARNED_MAX:
            self._forget(self._learned[0])

    def _forget(self, address: str) -> None:
        self._learned.remove(address)
        self._down.discard(address)
        self._unproven.discard(address)
        self._probed_at.pop(address, None)
        self._links.pop(address, None)
        for link in self._open:
            if link.address == address:
                link.fail(Error(f"the client no longer uses {address}", "unavailable"))

    async def _list_nodes(self, link: Link) -> Any:
        """Returns None without an answer."""
        try:
            return await link.ask("ListNodes", pb.ListNodesRequest(), self.dead_after)
        except Error:
            return None

    def _adopt(self, link: Link, listing: Any) -> None:
        """Forgets the learned nodes that are missing from this node's list, unless they are still connected."""
        nodes = listing.nodes if listing else ()
        own = [node for node in nodes if node.client_addr and (not self._id or node.cluster in ("", self._id))]
        listed = [node.client_addr for node in own]
        if self.zone and (len(listed) > 1 or not self.zone.is_listed):
            self.zone.adopt(own)
        if len(listed) > 1:  # a node that has just started knows only its own address
            for address in set(self._learned) - {*listed, link.address, *(each.address for each in self._working())}:
                self._forget(address)
        for address in listed:
            if len(self._learned) < _LEARNED_MAX:
                self.learn(address)

    def _working(self) -> list[Link]:
        return [link for link in self._links.values() if link.settled.is_set() and not link.failure and not link.spent]

    async def _refresh(self) -> None:
        """Renews the list of nodes while the client is in use, so that it outlives the replacement of all servers.

        It asks the configured addresses in turn, because the nodes in use may be the old site of a failover.
        """
        configured = itertools.cycle(self._configured)
        while time.monotonic() - self._used_at < _REFRESH_IDLE_MAX or any(link.is_awaited() for link in self._open):
            await asyncio.sleep(_REFRESH_EVERY)
            if self._is_dropped:
                self._retire_links()  # those of its last background requests
                break
            self.note_activity()
            if self._id and not await self._refresh_at(next(configured)):
                others = [link.address for link in self._working()] or self._learned
                if others:
                    await self._refresh_at(random.choice(others))
        self._refreshing = False

    async def _refresh_at(self, address: str) -> bool:
        """Returns whether the node has answered."""
        working = next((link for link in self._working() if link.address == address), None)
        link = working or self._new_link(address)
        link.on_incarnation = self._note_incarnation
        try:
            listing = await self._list_nodes(link)
            self._adopt(link, listing)
        finally:
            if not working:
                self._open.discard(link)
                await link.close()
        return listing is not None

    def report_outage(self, cause: Error) -> None:
        """For the calls that keep trying, whose callers cannot tell an outage from a quiet group."""
        if time.monotonic() - self._reported_at >= _REPORT_EVERY:
            self._reported_at = time.monotonic()
            _log.warning("a watch reaches no node of the cluster, and keeps trying: %s", cause.message)

    async def connect(self, address: str, within: float) -> Link:
        """Returns a link that works or knows its failure. No command is sent to a node before it has answered."""
        self.check_open()
        self.note_activity()
        self._used_at = self._active_at[0]
        if not self._refreshing:
            self._refreshing = True
            self.spawn(self._refresh())
        link = self._link(address)
        if not link.settled.is_set():
            # While the request waits for a node that is down, an unproven one may turn out to work.
            is_doubtful = address in self._unproven or (address in self._down and self._unproven)
            try:
                async with asyncio.timeout(min(within, self.dead_after / 4 if is_doubtful else self.dead_after)):
                    await link.settled.wait()
            except TimeoutError:
                if not link.settled.is_set():
                    self._down |= self._unproven if address in self._unproven else {address}
                    raise Error(f"no answer from {address} yet", "unavailable") from None
            if link.spent:
                raise Error(f"the connection to {address} takes no more requests", "unavailable")
        if link.failure and address in self._unproven:
            self._down |= self._unproven
        return link

    def _link(self, address: str) -> Link:
        link = self._links.get(address)
        if link is None or link.spent:
            link = self._links[address] = self._new_link(address)
            self.spawn(self._run(link))
        return link

    def _new_link(self, address: str) -> Link:
        named = [(CLUSTER_HEADER, self._id)] if self._id else []
        link = Link(address, self._credentials and self._credentials.current(), self._headers + named, self._connect_timeout)
        link.knows_cluster = bool(self._id)
        if self._incarnation:
            link.require(self._incarnation)
        self._open.add(link)
        return link

    async def _run(self, link: Link) -> None:
        # The list counts only after the greeting. Probes do not ask ahead, because there may be many, and most of them fail.
        ahead = self.spawn(self._list_nodes(link)) if self.works(link.address) else None
        try:
            self._note_id(link.address, await link.greet(self._connect_timeout))
            link.knows_cluster = bool(self._id)
            self.features.update(link.features)
            link.on_incarnation = self._note_incarnation
            self._note_incarnation(link)
            listing = await ahead if ahead else None
            self._adopt(link, listing or await self._list_nodes(link))  # connecting may have used up its time
            if self._is_blocking and are_sockets_usable():
                connect = functools.partial(self._connect_directly, link.address, dict(link.headers), self._id)
                link.direct = Direct(connect, self.dead_after)
            self._down.discard(link.address)
            self._unproven.discard(link.address)
            link.settled.set()
            await link.attend(self.dead_after)
        except Error as error:
            advice = self._credentials.advice(error.message) if self._credentials and not link.settled.is_set() else ""
            link.fail(error if error.happened is Happened.NO else Error(error.message + advice, "unavailable"))
            if self._links.get(link.address) is link:
                self._down.add(link.address)
                await asyncio.sleep(_RECONNECT_AFTER)
        finally:
            if self._links.get(link.address) is link:
                del self._links[link.address]
            self._open.discard(link)
            await link.close()
            await asyncio.sleep(_LINGER)

    def _connect_directly(self, address: str, headers: dict[str, str], cluster: str) -> Connection:
        """Blocks. Even a configured address must lead to the cluster that has answered the link's greeting."""
        connection = Connection(address, self._credentials and self._credentials.context(), self._connect_timeout)
        if connection.upgrade({**headers, CLUSTER_HEADER: cluster}.items()).get(CLUSTER_HEADER, "") != cluster:
            raise ConnectionError(f"{address} leads to another cluster")
        return connection

    def _note_id(self, address: str, named: str) -> None:
        if named == _NO_CLUSTER:
            raise Error(f"the node at {address} has not formed or joined a cluster yet", "not_ready")
        if not self._id and address in self._configured:
            self._id = named
        elif self._id and named and named != self._id:  # the link was opened before the client knew its cluster
            advice = "give the client the addresses of one cluster, and restart it"
            raise Error(f"the node at {address} does not belong to cluster {self._id}: {advice}", "other_cluster")

    def _note_incarnation(self, source: Link) -> None:
        """After a failover, ends all links that may have a call to the old site. Behind a proxy, even the source may."""
        if source.incarnation <= self._incarnation or not source.incarnation.startswith(self._id):
            return
        self._incarnation = source.incarnation
        for link in self._open:
            if link is source and not link.settled.is_set():
                link.require(self._incarnation)
            else:
                link.fail(Error("the cluster has failed over or was recovered meanwhile", "unavailable"))
        self._links = {address: link for address, link in self._links.items() if not link.failure}

    async def close(self) -> None:
        self.closed = True
        for link in list(self._open):
            await link.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
