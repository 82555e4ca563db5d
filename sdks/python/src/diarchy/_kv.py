"""The encoding of the key-value machine, as fsm/kv/doc.go describes it. Nothing here does input or output."""

import dataclasses
import math
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal, Self

from ._errors import Error, Happened
from ._values import Token, to_bytes, to_datetime, to_text

PUT, DELETE, CAS, DELETE_IF, APPEND, ADD, GET, TXN, LIST, WATCH, PUT_IN_SESSION, LOCK = range(1, 13)


@dataclass(frozen=True, init=False)
class Item:
    """A key with its value. `revision` is the number of the command that last wrote it."""

    key: str
    value: bytes
    revision: int
    expires: datetime | None

    def __init__(self, key: str, value: bytes, revision: int, expires: datetime | None) -> None:
        fields = self.__dict__  # twice as fast as the method that a frozen dataclass gets
        fields["key"], fields["value"], fields["revision"], fields["expires"] = key, value, revision, expires


@dataclass(frozen=True)
class Outcome:
    """The answer to a command.

    `ok` says that the key existed (delete, get), or that the conditions held (transact). `number` is the counter
    after add, and the length after append. A transaction has `results`, and a get among them an `item`.
    """

    token: Token
    ok: bool
    revision: int = 0
    number: int = 0
    item: Item | None = None
    results: tuple["Outcome", ...] = ()
    duplicate: bool = dataclasses.field(default=False, compare=False)  # as in Result


ChangeKind = Literal["existing", "written", "deleted", "expired", "progress"]
_KINDS: dict[int, ChangeKind] = {1: "existing", 2: "written", 3: "deleted", 4: "expired"}
_EXISTING_WITHOUT_POINT = bytes([1, 0, 0, 0])  # how each item of a watch's first pass begins


@dataclass(frozen=True, init=False)
class Change:
    """One step of a watch. "progress" has no item. There is no position until all existing items have come."""

    kind: ChangeKind
    item: Item | None
    position: str | None

    def __init__(self, kind: ChangeKind, item: Item | None, position: str | None) -> None:
        fields = self.__dict__  # as in Item
        fields["kind"], fields["item"], fields["position"] = kind, item, position


def pack(*fields: int | str | bytes) -> bytes:
    """Numbers become uvarints, and so codes and flags one byte. The rest follows its length."""
    out = bytearray()
    for field in fields:
        if isinstance(field, int):
            if not 0 <= field < 1 << 64:
                raise ValueError("a number is negative, or does not fit into 64 bits")
            number, data = field, b""
        else:
            data = field if type(field) is bytes else to_bytes(field)
            number = len(data)
        while number > 0x7F:
            out.append(number & 0x7F | 0x80)
            number >>= 7
        out.append(number)
        out += data
    return bytes(out)


def blob(value: str | bytes) -> bytes:
    """Checks a key or value, since pack would take a number for another field."""
    if not isinstance(value, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"keys and values are str or bytes, not {type(value).__name__}")
    return to_bytes(value)


def nanoseconds(ttl: float | None) -> int:
    if ttl is not None and ttl <= 0:
        raise ValueError(f"ttl is {ttl}: expected seconds above 0, or None for a key that stays")
    return math.ceil((ttl or 0) * 1e9)


@dataclass(frozen=True)
class If:
    """A condition of a transaction."""

    encoded: bytes

    @classmethod
    def revision(cls, key: str, revision: int) -> Self:
        return cls(pack(1, blob(key), revision))

    @classmethod
    def value(cls, key: str, value: str | bytes) -> Self:
        return cls(pack(2, blob(key), blob(value)))

    @classmethod
    def exists(cls, key: str) -> Self:
        return cls(pack(3, blob(key)))

    @classmethod
    def absent(cls, key: str) -> Self:
        return cls(pack(4, blob(key)))


@dataclass(frozen=True)
class Op:
    """An operation of a transaction."""

    encoded: bytes

    @classmethod
    def put(cls, key: str, value: str | bytes, *, ttl: float | None = None) -> Self:
        return cls(pack(PUT, blob(key), nanoseconds(ttl), blob(value)))

    @classmethod
    def delete(cls, key: str) -> Self:
        return cls(pack(DELETE, blob(key)))

    @classmethod
    def append(cls, key: str, value: str | bytes) -> Self:
        return cls(pack(APPEND, blob(key), blob(value)))

    @classmethod
    def add(cls, key: str, by: int = 1) -> Self:
        return cls(pack(ADD, blob(key), by << 1 if by >= 0 else ~(by << 1)))

    @classmethod
    def get(cls, key: str) -> Self:
        return cls(pack(GET, blob(key)))


def transaction(*parts: Sequence[If | Op]) -> bytes:
    return pack(TXN) + b"".join(pack(len(part)) + b"".join(each.encoded for each in part) for part in parts)


class Reader:
    """Takes fields from the front of an answer. `happened` is for the error if they are not there."""

    def __init__(self, data: bytes, happened: Happened = Happened.NO) -> None:
        self._data, self._at = data, 0
        self._happened = happened

    def expect(self, holds: bool) -> None:
        if not holds:
            raise Error("the group does not run the key-value machine: its answer cannot be decoded", "internal", self._happened)

    def take(self, size: int) -> bytes:
        end = self._at = self._at + size
        if end > len(self._data):
            self.expect(False)
        return self._data[end - size : end]

    def skip(self, expected: bytes) -> bool:
        """Takes these bytes, if they come next."""
        if are_next := self._data.startswith(expected, self._at):
            self._at += len(expected)
        return are_next

    def number(self) -> int:
        data, at = self._data, self._at
        value = shift = 0
        try:
            while (byte := data[at]) > 0x7F and shift < 63:
                value |= (byte & 0x7F) << shift
                at += 1
                shift += 7
        except IndexError:
            self.expect(False)
        if shift == 63:
            self.expect(byte <= 1)
        self._at = at + 1
        return value | byte << shift

    def signed(self) -> int:
        value = self.number()
        return value >> 1 ^ -(value & 1)

    def item(self) -> Item:
        key, value, revision, expires = self.take(self.number()), self.take(self.number()), self.number(), self.signed()
        return Item(to_text(key), value, revision, to_datetime(expires) if expires else None)

    def page(self) -> tuple[list[Item], bool]:
        """The items of a list, and whether more follow."""
        self.expect(self.number() == LIST)
        more, count = bool(self.number()), self.number()
        self.expect(count > 0 or not more)
        return [self.item() for _ in range(count)], more

    def outcome(self, token: Token, *codes: int) -> Outcome:
        code, ok = self.number(), bool(self.number())
        self.expect(code in codes)
        if code == GET:
            return Outcome(token, ok, item=self.item() if ok else None)
        revision = self.number()
        if code == TXN:
            results = tuple(self.outcome(token, PUT, DELETE, APPEND, ADD, GET) for _ in range(self.number()))
            return Outcome(token, ok, revision, results=results)
        return Outcome(token, ok, revision, self.signed() if code in (APPEND, ADD) else 0)

    def point(self) -> tuple[int, int, int]:
        """A position within a history. Only the machine looks into the last two numbers."""
        return self.number(), self.number(), self.number()


class Watch:
    """How far a watch has come, so that any node can continue it. It follows fsm/kv/watch.go."""

    def __init__(self, prefix: str, keys_only: bool, after: str | None) -> None:
        self.history = b""  # of the last answer
        self._prefix, self._keys_only = blob(prefix), keys_only
        self._listing, self._listed = after is None, ""
        self._point, self._mark = (0, 0, 0), bytes(4)  # the mark is the beginning of a history; zeros for any
        if after is not None and after != "now":
            number, dot, rest = after.partition(".")
            try:
                reader = Reader(bytes.fromhex(rest) + b"\0" if dot else bytes(6))  # a last number of 0 is left out
                self._mark, self._point = reader.take(4), (int(number), reader.number(), reader.number())
            except (ValueError, Error):
                raise Error(f"{after!r:.60} is no position: send a position as you received it", "invalid") from None
        self._begin = not any(self._point) and not any(self._mark)

    def query(self) -> bytes:
        return pack(WATCH, self._prefix, self._listed, self._keys_only, self._begin, self._listing, *self._point)

    def position(self, point: tuple[int, int, int] | None = None) -> str | None:
        number, expired, skip = point or self._point
        return None if self._listing else f"{number}.{(self._mark + (pack(expired, skip) if skip else pack(expired))).hex()}"

    def advance(self, answer: bytes, history: bytes) -> list[Change]:
        reader = Reader(answer)
        reader.expect(reader.number() == WATCH)
        gone, _more, listing, point, _due = reader.number(), reader.number(), reader.number(), reader.point(), reader.number()
        if any(self._mark) and self._mark != history[:4]:
            raise Error("the group was restored, recovered or created again: watch without a position", "other_history")
        if gone:
            raise Error("the next changes are no longer kept: watch without a position", "compacted")
        self.history, self._mark = history, history[:4]
        changes = []
        for _ in range(reader.number()):
            if self._listing and reader.skip(_EXISTING_WITHOUT_POINT):
                kind, position = 1, None
            else:
                kind, position = reader.number(), self.position(reader.point())
                reader.expect(kind in _KINDS)
            item = reader.item()
            changes.append(Change(_KINDS[kind], item, position))
            if _KINDS[kind] == "existing":
                self._listed = item.key
        self._point, self._begin, self._listing = point, False, bool(listing)
        return changes
