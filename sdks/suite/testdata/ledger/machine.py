"""The ledger of the endurance test, which changes its version and appends migrations."""

import time

from diarchy.plugin import SqlMachine, command, query, serve


class Ledger(SqlMachine):
    name = "ledger"
    version = "1"
    migrations = (
        # The key is not unique, so that a command which is executed twice leaves two rows.
        "create table entries (key text not null, booked text not null) strict",
        "create index entries_by_key on entries (key)",
        # later migrations
    )

    @command
    def book(self, key: str, wait_ms: int) -> None:
        time.sleep(wait_ms / 1000)  # lowers the capacity without using the processor
        self.db.execute("insert into entries (key, booked) values (?, current_timestamp)", (key,))

    @query
    def count(self, key: str) -> int:
        return int(self.db.execute("select count(*) from entries where key = ?", (key,)).fetchone()[0])

    @query
    def release(self) -> int:
        return int(self.version)


if __name__ == "__main__":
    serve(Ledger)
