"""The random numbers of a group that has a seed. Those of `random.Random` can be predicted from earlier ones."""

import hashlib
from random import Random
from typing import Any

_BLOCK_BYTES = 512


class SeededRandom(Random):
    """Draws from the sequence of Go's fsm.Generator. It reaches the state, so it must never change.

    After `seed` with a value, it gives the usual sequence of that value.
    """

    def __init__(self, key: bytes = b"") -> None:
        super().__init__(0)
        self._key = key
        self._blocks = 0  # how many it has made
        self._rest = b""  # of the last block

    def seed(self, a: Any = None, version: int = 2) -> None:
        if a is not None:
            self._key = b""
        if not self._key:
            super().seed(a, version)

    def random(self) -> float:
        return self.getrandbits(53) / (1 << 53) if self._key else super().random()

    def getrandbits(self, k: int, /) -> int:
        if not self._key or k <= 0:
            return super().getrandbits(k)
        size = (k + 63) // 64 * 8
        parts = [self._rest]
        for _ in range(len(self._rest), size, _BLOCK_BYTES):
            parts.append(hashlib.shake_256(self._key + self._blocks.to_bytes(8, "big")).digest(_BLOCK_BYTES))
            self._blocks += 1
        drawn = b"".join(parts)
        self._rest = drawn[size:]
        return int.from_bytes(drawn[:size], "little") & ((1 << k) - 1)

    def getstate(self) -> tuple[Any, ...]:
        return super().getstate(), self._key, self._blocks, self._rest

    def setstate(self, state: tuple[Any, ...]) -> None:
        if isinstance(state[0], tuple):
            state, self._key, self._blocks, self._rest = state
        else:  # that of an ordinary generator
            self._key = b""
        super().setstate(state)
