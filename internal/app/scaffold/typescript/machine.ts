// yourplugin: a replicated store. README.md has the rules that a machine must follow.

import assert from "node:assert/strict";

import { command, Machine, query, Refused, type Random } from "diarchy/plugin";
import * as z from "zod";

const Item = z.strictObject({ item: z.string() });
const Order = Item.extend({ count: z.int().min(1).max(1_000_000) });

interface Stock {
  count: number;
  changed?: Date;
}

export default class Store extends Machine {
  readonly name = "yourplugin";
  override readonly version = "1";

  items = new Map<string, Stock>();

  add = command(Order, ({ item, count }) => this.change(item, count));

  take = command(Order, ({ item, count }) => {
    if (count > this.stockOf(item).count) throw new Refused("not enough in stock");
    return this.change(item, -count);
  });

  stock = query(Item, ({ item }) => this.stockOf(item));

  private stockOf(item: string): Stock {
    return this.items.get(item) ?? { count: 0 };
  }

  private change(item: string, by: number): Stock {
    const stock = { count: this.stockOf(item).count + by, changed: this.entry.when };
    this.items.set(item, stock);
    return stock;
  }

  override invariant(): void {
    for (const [item, { count }] of this.items) assert(count >= 0, `there are ${count} of ${item}`);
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
