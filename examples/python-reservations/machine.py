"""Seats for shows: holds that expire, and a waiting list. docs/developing/sql.md explains it."""

from dataclasses import dataclass
from datetime import timedelta
from random import Random
from typing import Annotated

from diarchy.plugin import Refused, SqlMachine, Step, command, query, serve

HOLD = timedelta(minutes=10)


@dataclass(frozen=True)
class Booking:
    id: int
    show: str
    seat: int
    guest: str | None  # None while the seat is only held


class Reservations(SqlMachine):
    name = "reservations"
    version = "2"
    queries_ignore_time = True

    migrations = (
        """
        create table seats (
            show text not null,
            seat integer not null,
            primary key (show, seat)
        ) strict, without rowid;

        create table bookings (
            id    integer primary key autoincrement,
            show  text not null,
            seat  integer not null,
            guest text check (guest <> ''),
            unique (show, seat),
            foreign key (show, seat) references seats
        ) strict;
        """,
        # Version 2 notes when a booking was confirmed, and finds those of a guest.
        """
        alter table bookings add column confirmed_at text;
        create index bookings_of_guest on bookings (guest);
        """,
    )

    @command
    def add_seats(self, show: str, count: Annotated[int, range(1, 10_001)]) -> int:
        """Returns how many seats the show has now."""
        last: int = self.db.execute("select coalesce(max(seat), 0) from seats where show = ?", (show,)).fetchone()[0]
        self.db.executemany("insert into seats values (?, ?)", [(show, last + n) for n in range(1, count + 1)])
        self.serve_waiting(show)
        return last + count

    @command
    def hold(self, show: str, wait: bool = False) -> Booking:
        """Holds a seat for ten minutes. If none is free and the client wants to wait, the answer comes later."""
        if not self.db.execute("select 1 from seats where show = ?", (show,)).fetchone():
            raise Refused("no such show")
        if seat := self.free_seat(show):
            return self.hold_seat(show, seat)
        if not wait:
            raise Refused("sold out")
        self.calls(show).wait()

    @command
    def confirm(self, ids: list[int], guest: str) -> list[Booking]:
        """All of the holds, or none: a refusal undoes the rounds before it, with their timers and events."""
        confirmed = []
        for id in ids:
            if not self.timers.cancel(str(id)):
                raise Refused(f"booking {id} is not held: it may have expired")
            sql = "update bookings set guest = ?, confirmed_at = current_timestamp where id = ? returning id, show, seat, guest"
            confirmed.append(Booking(*self.db.execute(sql, (guest, id)).fetchone()))
            self.emit("confirmed", confirmed[-1])
        return confirmed

    @command
    def cancel(self, id: Annotated[int, range(1 << 53)]) -> Booking:
        self.timers.cancel(str(id))
        return self.release(id, "cancelled")

    def on_timer(self, key: str, id: int) -> None:
        self.release(id, "expired")

    @query
    def bookings(self, guest: str) -> list[Booking]:
        rows = self.db.execute("select id, show, seat, guest from bookings where guest = ? order by id limit 1000", (guest,))
        return [Booking(*row) for row in rows]

    def free_seat(self, show: str) -> int | None:
        sql = "select min(seat) from seats left join bookings using (show, seat) where show = ? and id is null"
        seat: int | None = self.db.execute(sql, (show,)).fetchone()[0]
        return seat

    def hold_seat(self, show: str, seat: int) -> Booking:
        (id,) = self.db.execute("insert into bookings (show, seat) values (?, ?) returning id", (show, seat)).fetchone()
        self.timers.set(str(id), HOLD, id)
        booking = Booking(id, show, seat, None)
        self.emit("held", booking)
        return booking

    def release(self, id: int, topic: str) -> Booking:
        row = self.db.execute("delete from bookings where id = ? returning id, show, seat, guest", (id,)).fetchone()
        if not row:
            raise Refused(f"there is no booking {id}")
        booking = Booking(*row)
        self.emit(topic, booking)
        self.serve_waiting(booking.show)
        return booking

    def serve_waiting(self, show: str) -> None:
        waiting = self.calls(show)
        while waiting and (seat := self.free_seat(show)):
            self.answer(waiting.pop(), self.hold_seat(show, seat))

    def invariant(self, last: Step | None) -> None:
        """The schema sees to it that no seat is booked twice."""
        held = {id for (id,) in self.db.execute("select id from bookings where guest is null")}
        assert held == {id for _, _, id in self.timers}, "exactly the holds must have timers"
        for (show,) in self.db.execute("select distinct queue from diarchy_calls order by queue"):
            assert not self.free_seat(show), f"somebody waits for {show} although a seat is free"

    def example_command(self, random: Random) -> object:
        show, id = random.choice(["Faust", "Medea"]), random.randint(1, 20)
        hold = {"hold": {"show": show, "wait": random.random() < 0.7}}
        confirm = {"confirm": {"ids": [id, id + 1][: random.randint(1, 2)], "guest": random.choice(["Ada", "Bo", ""])}}
        return random.choice([{"add_seats": {"show": show, "count": 1}}, *[hold] * 4, confirm, {"cancel": {"id": id}}])

    def next_command(self, random: Random) -> object:
        ids = [id for (id,) in self.db.execute("select id from bookings order by id desc limit 5")]
        if not ids:
            return self.example_command(random)
        return random.choice([{"confirm": {"ids": ids[:2], "guest": "Ada"}}, {"cancel": {"id": random.choice(ids)}}])

    def example_query(self, random: Random) -> object:
        return {"bookings": {"guest": random.choice(["Ada", "Bo"])}}


if __name__ == "__main__":
    serve(Reservations)
