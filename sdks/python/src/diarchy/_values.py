"""What a client is given, and what it returns."""

import json
import os
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Literal

Consistency = Literal["linearizable", "leader", "stale"]

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

_to_json = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode


@dataclass(frozen=True)
class TLS:
    """Paths of PEM files. Without `ca`, gRPC's default authorities count. `cert` and `key` are the client's own."""

    ca: str | os.PathLike[str] | None = None
    cert: str | os.PathLike[str] | None = None
    key: str | os.PathLike[str] | None = None

    def __post_init__(self) -> None:
        if (self.cert is None) != (self.key is None):
            raise ValueError("TLS needs both cert and key, or neither")


@dataclass(frozen=True)
class Token:
    """A state of a group. Pass it as `after` to read that state or a later one."""

    history: bytes
    number: int


@dataclass(frozen=True)
class Result:
    """The machine's answer to a command or query.

    `duplicate` says that an earlier attempt, or an earlier call with the same idempotency key, had executed the command.
    """

    value: bytes
    token: Token
    duplicate: bool = field(default=False, compare=False)

    def json(self) -> Any:
        return json.loads(self.value)


@dataclass(frozen=True)
class Event:
    """What a machine has announced. `missing` says why there is no data. A mark of progress has only `position`."""

    position: str
    topic: str = ""
    data: bytes = b""
    time: datetime | None = None
    missing: str = ""
    progress: bool = False

    def json(self) -> Any:
        return json.loads(self.data)


def to_bytes(value: object) -> bytes:
    """Bytes stay, text becomes UTF-8, and everything else JSON."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if isinstance(value, str):
        return value.encode(errors="surrogateescape")
    return _to_json(value).encode()


def to_text(data: bytes) -> str:
    """Keys and topics need not be UTF-8. Like names of files, they survive the way back through to_bytes."""
    return data.decode(errors="surrogateescape")


def to_datetime(nanoseconds: int) -> datetime:
    return EPOCH + timedelta(0, 0, nanoseconds // 1000)
