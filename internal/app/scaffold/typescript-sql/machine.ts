// yourplugin: a replicated store on SQLite. README.md has the rules that a machine must follow.

import assert from "node:assert/strict";

import { command, query, Refused, type Random } from "diarchy/plugin";
import { SqlMachine } from "diarchy/plugin/sql";
import * as z from "zod";

const Item = z.strictObject({ item: z.string() });
const Order = Item.extend({ count: z.int().min(1).max(1_000_000) });

interface Stock {
  count: number;
  changed?: string;
}

export default class Store extends SqlMachine {
  readonly name = "yourplugin";
  override readonly version = "1";

  // To change the tables, add a step and raise the version. Never edit a step that has run.
  readonly migrations = [
    `create table items (
      item    text primary key,
      count   integer not null check (count >= 0),
      changed text not null
    ) strict, without rowid`,
  ];

  add = command(Order, ({ item, count }) => this.put(item, this.stockOf(item).count + count));

  take = command(Order, ({ item, count }) => {
    const left = this.stockOf(item).count - count;
    if (left < 0) throw new Refused("not enough in stock");
    return this.put(item, left);
  });

  stock = query(Item, ({ item }) => this.stockOf(item));

  private stockOf(item: string): Stock {
    return this.db.prepare<Stock>("select count, changed from items where item = ?").get(item) ?? { count: 0 };
  }

  private put(item: string, count: number): Stock {
    const changed = this.entry.when.toISOString();
    const upsert = this.db.prepare(`
      insert into items (item, count, changed) values (?, ?, ?)
      on conflict do update set count = excluded.count, changed = excluded.changed`);
    upsert.run(item, count, changed);
    return { count, changed };
  }

  override invariant(): void {
    assert.deepEqual(this.db.prepare("select item, count from items where count < 0 order by item limit 10").all(), []);
  }

  override exampleCommand(random: Random): unknown {
    const [item, count] = [`item ${random.int(0, 9)}`, random.int(0, 19)];
    return random.pick([
      // Every kind of command belongs here.
      { add: { item, count } },
      { take: { item, count } },
    ]);
  }

  override exampleQuery(random: Random): unknown {
    return { stock: { item: `item ${random.int(0, 9)}` } };
  }
}
