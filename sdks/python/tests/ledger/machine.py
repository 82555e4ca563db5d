"""A machine with the parts of the contract that the queue lacks: a state on disk, a digest, bytes, and long outputs."""

import datetime
import hashlib
import random
import sqlite3
from time import time_ns

from diarchy.plugin import Machine, serve

print("this must not be taken for the handshake")


class Ledger(Machine):
    name = "ledger"

    def on_open(self, directory, command_bytes, result_bytes):
        self.db = sqlite3.connect(directory / "db" if directory else ":memory:", check_same_thread=False)
        self.db.execute("create table if not exists state as select x'00' as hash, null as mark")
        return self.db.execute("select mark from state").fetchone()[0]

    def on_command(self, data):
        if data == b"long":
            self.emit("long", bytes(range(251)) * 25_000)
            return bytes(5 << 20)
        if data == b"entropy":
            random.SystemRandom().random()
        if data == b"id":
            return str(self.entry.id).encode()
        surroundings = repr((time_ns(), datetime.datetime.now().timestamp(), random.random(), set("abcdefgh")))
        self.db.execute("update state set hash = ?", [hashlib.sha256(self.digest() + data + surroundings.encode()).digest()])
        return self.digest()

    def on_commit(self, mark):
        self.db.execute("update state set mark = ?", [mark])
        self.db.commit()

    def on_query(self, data):
        return self.digest()

    def digest(self):
        return self.db.execute("select hash from state").fetchone()[0]

    def frees_room(self, data):
        return data == b"id"

    def snapshot(self):
        return [bytes([byte]) for byte in self.digest()]

    def restore(self, snapshot, version):
        self.db.execute("update state set hash = ?", [snapshot.read()])

    def on_close(self):
        self.db.close()


if __name__ == "__main__":
    serve(Ledger)
