"""What a client checks before it sends an idempotency key."""

import asyncio
import contextlib
import time

from .._errors import Error
from .._pb import diarchy_pb2 as pb
from ._retry import Attempts, Route

KEYS_FEATURE = "idempotency_keys"
_KEY_BYTES_MAX = 255
_ASK_FOR = 2.0
_ASK_AGAIN_AFTER = 0.2


def check_key(key: str | None) -> str:
    """Returns the key as the protocol has it, where "" stands for none."""
    if key is None:
        return ""
    if not isinstance(key, str):
        raise TypeError(f"an idempotency key is a str, not {type(key).__name__}")
    try:
        size = len(key.encode())
    except UnicodeEncodeError:
        raise Error("an idempotency key must be UTF-8, and this one has a surrogate; nothing was sent", "invalid") from None
    if not 1 <= size <= _KEY_BYTES_MAX:
        raise Error(
            f"an idempotency key must have 1 to {_KEY_BYTES_MAX} bytes, and this one has {size}; nothing was sent", "invalid"
        )
    return key


async def require_keys(route: Route, timeout: float) -> None:
    """Returns once any node has confirmed that the cluster honors keys. Below feature level 8 it would ignore them.

    Usually a link's greeting has. But the cluster may have been upgraded since, or that node had just started.
    """
    cluster, address, until = route.cluster, route.address, time.monotonic() + min(timeout, _ASK_FOR)
    while KEYS_FEATURE not in cluster.features:
        cluster.check_open()
        if (left := until - time.monotonic()) <= 0:
            message = "an idempotency key needs feature level 8, which no node has confirmed: see 'diarchy upgrade status'"
            raise Error(message, "unsupported")
        with contextlib.suppress(Error):  # the response to the greeting then stands
            version = await Attempts(Route(cluster, route.group, address), left).ask("Version", pb.VersionRequest())
            cluster.features.update(version.features)
        if KEYS_FEATURE not in cluster.features:
            address = cluster.after(address)
            await asyncio.sleep(min(_ASK_AGAIN_AFTER, until - time.monotonic()))
