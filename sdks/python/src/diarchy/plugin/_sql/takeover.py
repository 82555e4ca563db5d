"""The file of the old version, while this one takes it over in an upgrade. docs/reference/plugin-protocol.md has the steps."""

import contextlib
from collections.abc import Callable, Sequence
from pathlib import Path

from . import migrations, tallies
from .connection import Guard
from .migrations import Migration
from .rules import Access


class Takeover:
    def __init__(self, path: Path, steps: Sequence[Migration], guard: Callable[[Path, Access], Guard]) -> None:
        """Surveys the file, beside the old version's commands."""
        self._path, self._steps, self._guard = path, steps, guard
        self.writer: Guard | None = None
        with contextlib.closing(guard(path, Access.READ)) as reader:
            reader.own("begin")
            self._has_all = migrations.are_done(reader.own, steps)
            self._tallies = {} if self._has_all else tallies.survey(reader.own)

    def prepare(self) -> bool:
        """Migrates in a transaction that stays open, and says whether there were migrations."""
        guard = self.writer = self._guard(self._path, Access.MIGRATE)
        # A power cut may take batches back, but no migration: without it this version could not open the file.
        guard.own(f"pragma synchronous = {'normal' if self._has_all else 'full'}")
        guard.own("pragma wal_autocheckpoint = 0")
        guard.begin()
        tallies.finish(guard.own, self._tallies)
        if has_changed := migrations.run_missing(guard, self._steps):
            migrations.finish(guard.own, {name: was for name, was in self._tallies.items() if name.lower() not in guard.written})
        guard.only_read()
        return has_changed

    def commit(self, mark: bytes) -> None:
        if self.writer is None:
            raise ValueError("no takeover is prepared")
        self.writer.close_cursors()
        self.writer.commit(mark)

    def close(self) -> None:
        if self.writer:
            self.writer.close()
