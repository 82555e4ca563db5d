"""What a node needs in order to keep enough memory free for a snapshot."""

import contextlib
import gc
from collections.abc import Iterator

# A restore holds the state as plain values, and its JSON as text and as bytes.
SNAPSHOT_COPIES = 3


def collect_garbage() -> None:
    """Returns unused memory to the system. Only glibc has malloc_trim, and not every Python has ctypes."""
    gc.collect()
    with contextlib.suppress(ImportError, AttributeError, OSError, TypeError):
        import ctypes

        ctypes.CDLL(None).malloc_trim(0)


@contextlib.contextmanager
def without_collections() -> Iterator[None]:
    """For building a state. Python would search its objects for cycles again and again, and find no garbage."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
