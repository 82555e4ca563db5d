"""Syncs must reach the drive on macOS too."""

import contextlib
import errno
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from diarchy.plugin._sql import connection, durable

F_FULLFSYNC = 51


class DurableTest(unittest.TestCase):
    def test_sqlite_uses_fullfsync(self):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        with contextlib.closing(connection.connect(Path(directory, "a.db"))) as db:
            self.assertEqual(db.execute("pragma fullfsync").fetchone(), (1,))

    @mock.patch("sys.platform", "darwin")
    @mock.patch("fcntl.F_FULLFSYNC", F_FULLFSYNC, create=True)
    @mock.patch("os.fsync")
    @mock.patch("fcntl.fcntl")
    def test_fsync_is_only_for_file_systems_without_fullfsync(self, fcntl, fsync):
        durable.sync(7)
        fcntl.assert_called_once_with(7, F_FULLFSYNC)
        fcntl.side_effect = OSError(errno.EIO, "a failed write")
        self.assertRaises(OSError, durable.sync, 7)
        fsync.assert_not_called()
        fcntl.side_effect = OSError(errno.ENOTSUP, "a network share")
        durable.sync(7)
        fsync.assert_called_once_with(7)
