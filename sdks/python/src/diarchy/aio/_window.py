"""The sequence numbers of a session's commands."""

import asyncio

SIZE = 256


class Window:
    """Numbers commands. A place is free again when its command and all earlier ones have left.

    It belongs to an event loop. But while it is empty, any thread can take the next number for a lone command. There is no
    lock, which an exception from a signal's handler could leave held. Instead:

    - A number belongs to whoever has put it into `_owners`, provided that `oldest` had not passed it by then.
    - It stays there until `oldest` has passed it.
    - Only the owner of `oldest` advances that.
    """

    def __init__(self) -> None:
        self.oldest = 1
        self.places = asyncio.Semaphore(SIZE)
        self._last = 0  # that the loop has tried
        self._owners: dict[int, object] = {}  # None for the commands that have one of the places
        self._left: set[int] = set()

    @property
    def is_empty(self) -> bool:
        return not self._owners

    def enter(self) -> int:
        """For a command that has acquired one of the places."""
        while True:
            self._last = seq = max(self._last + 1, self.oldest)
            if self.claim(seq, None):
                return seq

    def leave(self, seq: int) -> None:
        self._left.add(seq)
        self.advance()

    def advance(self) -> None:
        seq = self.oldest
        while seq in self._left:
            self._left.remove(seq)
            self.oldest = seq + 1
            if self._owners.pop(seq) is None:
                self.places.release()
            seq += 1

    def claim(self, seq: int, owner: object) -> bool:
        """For any thread. A lone command claims what it has read from `oldest`."""
        if self._owners.setdefault(seq, owner) is not owner:
            return False
        if seq < self.oldest:
            del self._owners[seq]
            return False
        return True

    def leave_alone(self, seq: int) -> bool:
        """For the thread of a lone command. Returns whether the loop must call `advance`."""
        self.oldest = seq + 1
        del self._owners[seq]
        return bool(self._left)

    def recover(self, seq: int, owner: object) -> bool:
        """For a lone command that was interrupted at any point. Returns whether it has yet to `leave`."""
        self.advance()
        return self._owners.get(seq) is owner and self.claim(seq, owner)
