"""The key-value machine, and its locks."""

import asyncio
import contextlib
import dataclasses
import math
import time
import weakref
from collections.abc import AsyncGenerator, Sequence
from typing import Any, Self

from .. import _kv
from .._errors import Conflict, Error, Happened, Refused
from .._kv import Change, If, Item, Op, Outcome, Reader, blob, pack
from .._pb import diarchy_pb2 as pb
from .._values import Consistency, Token
from ._group import Group
from ._link import Link, NodeError
from ._retry import OUTLASTED
from ._session import Session

_WATCH_CREDIT = 256 << 10

# The rules of locks, as in internal/protocol/lifeline/locks.go.
_PLACE_LOST = {"session_expired", "result_gone", "other_history"}
_GUARD_ROUND = 15.0
_PAUSE = 0.5


class KV:
    """A group that runs the key-value machine. Changes are executed exactly once, as by Group.propose."""

    def __init__(self, group: Group) -> None:
        self._group, self._scopes = group, group._scopes

    async def get(
        self, key: str, *, consistency: Consistency = "linearizable", after: Token | None = None, timeout: float | None = None
    ) -> Item | None:
        """Returns the key's item, or None."""
        result = await self._group.query(Op.get(key).encoded, consistency=consistency, after=after, timeout=timeout)
        return Reader(result.value).outcome(result.token, _kv.GET).item

    async def items(
        self, prefix: str = "", *, keys_only: bool = False, consistency: Consistency = "linearizable"
    ) -> AsyncGenerator[Item, None]:
        """Yields items in the order of their keys. Each page of up to 1,000 is a read of its own."""
        async with contextlib.aclosing(self._item_pages(prefix, keys_only=keys_only, consistency=consistency)) as pages:
            async for page in pages:
                for item in page:
                    yield item

    async def _item_pages(
        self, prefix: str = "", *, keys_only: bool = False, consistency: Consistency = "linearizable"
    ) -> AsyncGenerator[list[Item], None]:
        last, more = "", True
        while more:
            result = await self._group.query(pack(_kv.LIST, blob(prefix), last, 0, keys_only), consistency=consistency)
            page, more = Reader(result.value).page()
            if page:
                last = page[-1].key
                yield page

    async def put(
        self,
        key: str,
        value: str | bytes,
        *,
        ttl: float | None = None,
        revision: int | None = None,
        timeout: float | None = None,
        idempotency_key: str | None = None,
    ) -> Outcome:
        """Sets a key. With `revision`, it raises Conflict unless the key has that one; 0 means that it is absent."""
        if revision is None:
            return await _execute(self._group, Op.put(key, value, ttl=ttl).encoded, timeout, key=idempotency_key)
        return await _execute(
            self._group, pack(_kv.CAS, blob(key), revision, _kv.nanoseconds(ttl), blob(value)), timeout, key=idempotency_key
        )

    async def put_in_session(self, session: Session, key: str, value: str | bytes, *, timeout: float | None = None) -> Outcome:
        """Sets a key that is deleted when the session ends."""
        if session.ttl is None or not self._group._owns(session):
            raise ValueError("expected a session of this group, with a ttl")
        return await _execute(session, pack(_kv.PUT_IN_SESSION, blob(key), blob(value)), timeout)

    async def delete(
        self, key: str, *, revision: int | None = None, timeout: float | None = None, idempotency_key: str | None = None
    ) -> Outcome:
        """Removes a key, if it exists. With `revision`, it raises Conflict unless the key has that one."""
        command = Op.delete(key).encoded if revision is None else pack(_kv.DELETE_IF, blob(key), revision)
        return await _execute(self._group, command, timeout, key=idempotency_key)

    async def add(self, key: str, by: int = 1, *, timeout: float | None = None, idempotency_key: str | None = None) -> Outcome:
        """Adds to a counter. The outcome's `number` is the sum."""
        return await _execute(self._group, Op.add(key, by).encoded, timeout, key=idempotency_key)

    async def append(
        self, key: str, value: str | bytes, *, timeout: float | None = None, idempotency_key: str | None = None
    ) -> Outcome:
        """Appends to a key's value."""
        return await _execute(self._group, Op.append(key, value).encoded, timeout, key=idempotency_key)

    async def transact(
        self,
        conditions: Sequence[If],
        then: Sequence[Op],
        otherwise: Sequence[Op] = (),
        *,
        timeout: float | None = None,
        idempotency_key: str | None = None,
    ) -> Outcome:
        """Executes one of two lists of operations, completely or not at all. The outcome's `ok` says that it was `then`."""
        return await _execute(self._group, _kv.transaction(conditions, then, otherwise), timeout, key=idempotency_key)

    def watch(self, prefix: str = "", *, after: str | None = None, keys_only: bool = False) -> AsyncGenerator[Change, None]:
        """Yields the existing items and then every change, or only the changes `after` a position or "now"."""
        return self._scopes.flatten(self._change_pages(prefix, after=after, keys_only=keys_only))

    def _change_pages(
        self, prefix: str = "", *, after: str | None = None, keys_only: bool = False
    ) -> AsyncGenerator[list[Change], None]:
        watch = _kv.Watch(prefix, keys_only, after)

        async def read(link: Link) -> AsyncGenerator[list[Change], None]:
            first = pb.WatchKeysRequest(
                id=1,
                group=self._group._name,
                data=watch.query(),
                position=watch.position() or "0",
                history=watch.history,
                credit=_WATCH_CREDIT,
            )
            credits = asyncio.Queue[int]()  # their sum is bounded by what the node may send
            taken = 0  # bytes for which no credit was sent yet

            async def requests() -> AsyncGenerator[Any, None]:
                yield first
                while credit := await credits.get():
                    yield pb.WatchKeysRequest(id=1, credit=credit)

            try:
                with link.call("WatchKeys", requests()) as call:
                    while True:
                        for answer in (await link.receive(call.read())).answers:
                            if answer.HasField("error"):
                                raise NodeError(answer.error)
                            yield watch.advance(answer.answer, answer.history)
                            if answer.progress:
                                yield [Change("progress", None, watch.position())]
                            taken += len(answer.answer)
                        if taken >= _WATCH_CREDIT // 4:  # a message costs about as much as decoding an answer
                            credits.put_nowait(taken)
                            taken = 0
            finally:
                credits.put_nowait(0)

        return self._group._follow(read)

    def lock(self, key: str, value: str | bytes = b"", *, ttl: float = 15, wait: float | None = None) -> "Lock":
        """A lock for a `with` statement. It outlives a dead holder by `ttl`. After `wait` seconds, acquiring raises Conflict."""
        return Lock(self._group, key, blob(value), ttl, wait)


class Lock:
    """One grant of a lock, in a session of its own. Waiters get the lock in the order in which they came."""

    def __init__(self, group: Group, key: str, value: bytes, ttl: float, wait: float | None) -> None:
        self._group, self._key, self._value, self._wait = group, key, value, wait
        self._session = group.session(ttl if ttl is not None else 15)  # without one, a dead holder would keep the lock
        self._asked = self._released = False
        self._token = 0
        self._deleted: Conflict | None = None

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        try:
            await self.release()
        except Error:
            if kind is None:  # never hide the body's exception, or a cancellation
                raise

    @property
    def token(self) -> int:
        """The fencing token, which is higher than that of every earlier grant."""
        if not self._token:
            raise RuntimeError("the lock has not been acquired")
        return self._token

    @property
    def condition(self) -> If:
        """For a transaction in the same group: this grant still holds the lock."""
        return If.revision(self._key, self.token)

    @property
    def held(self) -> bool:
        """False before the session can have timed out, and soon after somebody has deleted the key."""
        return self._token > 0 and not self._released and self._session.alive

    async def wait_lost(self) -> None:
        """Returns when the lock was released, or may be lost."""
        await self._session.wait_ended()

    async def acquire(self) -> None:
        """Waits for the lock, and asks again if its session ends meanwhile. After an exception nothing is held or asked for."""
        await self._session._run(self._acquire, self._abandon)

    async def _acquire(self) -> None:
        if self._asked:
            raise RuntimeError("a Lock is for one grant: call lock() again")
        self._asked = True
        try:
            grant = await self._contend()
        except BaseException as error:
            self._released = True
            await asyncio.wait([self._session._start_closing()])
            if isinstance(error, Error) and error.code == "given_up":
                raise Conflict(f"lock {self._key!r} is still held after {self._wait} s") from None
            raise
        self._token = grant.revision
        # A finished task's exception would keep gRPC running: see _forks.
        self._watching = weakref.ref(self._session._spawn(self._guard(grant.token)))

    async def release(self) -> None:
        """Passes the lock on. An Error says that it may not have been held to the end."""
        await self._session._run(self._release, self._abandon)

    async def _release(self) -> None:
        command = pack(_kv.DELETE_IF, blob(self._key), self.token)
        if self._released:
            return
        self._released = True
        if watching := self._watching():
            watching.cancel()
        try:
            if self._deleted:
                raise self._deleted
            await _execute(self._session, command, None)
        finally:
            await asyncio.wait([self._session._start_closing()])

    def _abandon(self) -> None:
        """Gives up the lock or the request for it, at whatever stage."""
        self._released = True
        self._session._abandon()

    async def _contend(self) -> Outcome:
        """A waiter has done nothing under the lock. So when it has lost its place in the queue, it takes a new one."""
        command = pack(_kv.LOCK, blob(self._key), self._wait != 0, self._value)
        deadline = time.monotonic() + (math.inf if self._wait is None else self._wait)
        again = False
        while True:
            try:
                if again:
                    await self._session._open(deadline - time.monotonic())
                left = deadline - time.monotonic()
                grant = await _execute(self._session, command, left if again else None, None if self._wait is None else left)
                self._session._check()
                return grant
            except Error as error:
                passes = error.code in _PLACE_LOST or (again and error.code in OUTLASTED)
                if not passes or self._session._closed or deadline - time.monotonic() <= _PAUSE:
                    raise
            self._session._abandon()
            scope = self._session._scope
            assert scope
            self._session, again = self._group.session(self._session.ttl), True
            self._session._bind(scope)
            await asyncio.sleep(_PAUSE)

    async def _guard(self, after: Token | None) -> None:
        """Reads the key after each of its events. In case these fail, it also does so after each error and each round."""
        while self.held:
            with contextlib.suppress(Error, TimeoutError):
                events = self._group.events(self._key, after=after, progress=True)
                async with asyncio.timeout(_GUARD_ROUND), contextlib.aclosing(events):
                    async for _ in events:
                        await self._check_key()
            with contextlib.suppress(Error):
                await self._check_key()
            after = None
            await asyncio.sleep(_PAUSE)

    async def _check_key(self) -> None:
        item = await KV(self._group).get(self._key, timeout=_GUARD_ROUND)
        if item is None or item.revision != self._token:
            self._deleted = Conflict(f"lock {self._key!r} is lost: its key was deleted, or its session was ended")
            self._session._end(self._deleted.message)


async def _execute(
    sender: Group | Session, command: bytes, timeout: float | None, wait: float | None = None, *, key: str | None = None
) -> Outcome:
    code = command[0]
    try:
        result = await sender.propose(command, timeout=timeout, wait=wait, idempotency_key=key)
    except Refused as refusal:
        if code in (_kv.CAS, _kv.DELETE_IF, _kv.LOCK) and refusal.value.startswith(pack(code, False)):
            raise Conflict(refusal.message, Reader(refusal.value[2:]).number())._marked(refusal.duplicate) from None
        raise
    outcome = Reader(result.value, Happened.YES).outcome(result.token, code)
    return dataclasses.replace(outcome, duplicate=True) if result.duplicate else outcome
