// The machine of docs/developing/sql.md.

import { command, Refused } from "diarchy/plugin";
import { SqlMachine } from "diarchy/plugin/sql";
import * as z from "zod";

export default class Seats extends SqlMachine<{ seat: number }> {
  readonly name = "seats";
  readonly migrations = ["create table held (seat integer primary key, guest text not null) strict"];

  hold = command(z.object({ seats: z.array(z.int()), guest: z.string() }), ({ seats, guest }) => {
    for (const seat of seats) {
      const { changes } = this.db.prepare("insert or ignore into held values (?, ?)").run(seat, guest);
      if (changes === 0) throw new Refused(`seat ${seat} is taken`); // this undoes the earlier seats, and their timers
      this.timers.set(`seat ${seat}`, 600_000, { seat });
    }
  });

  override onTimer({ seat }: { seat: number }): void {
    this.emit("expired", this.db.prepare("delete from held where seat = ? returning seat, guest").get(seat));
  }
}
