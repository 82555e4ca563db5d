"""Lends SQLite to a tool that has none. See SelectRequest.scratch_file in the protocol."""

import contextlib
import sqlite3
from pathlib import Path
from typing import Any

from ..._errors import Refused
from ..._pb import fsm_pb2 as pb
from . import rows
from .connection import connect


def select_in_scratch(request: Any) -> Any:
    reply, room = pb.SelectReply(), request.bytes_max
    try:
        with contextlib.closing(connect(Path(request.scratch_file), cache_kib=16_000)) as db:
            db.text_factory = rows.text_of
            db.executescript(request.scratch_script)
            cursor = db.execute(request.statement)
            reply.columns.extend(column[0] for column in cursor.description)
            for row in cursor:
                line = f"[{','.join(map(rows.written, row))}]".encode()
                if len(reply.rows) == request.rows_max or (room := room - len(line)) < 0:
                    reply.more = True
                    break
                reply.rows.append(line)
    except sqlite3.Error as error:
        raise Refused(str(error)) from None
    return reply
