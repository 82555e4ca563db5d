"""Syncs files so that they survive a power failure. On macOS, a plain fsync leaves the data in the drive's cache."""

import errno
import os
import sys


def sync(file: int) -> None:
    if sys.platform == "darwin":
        import fcntl  # Windows has none

        try:
            fcntl.fcntl(file, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY):  # some file systems have only fsync
                raise
        else:
            return
    os.fsync(file)
