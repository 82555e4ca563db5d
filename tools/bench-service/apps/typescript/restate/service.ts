// The items as virtual objects of Restate. Its argument is the port.

import * as restate from "@restatedev/restate-sdk";

const countOf = async (ctx: restate.ObjectSharedContext) => (await ctx.get<number>("count")) ?? 0;

const stock = restate.object({
  name: "stock",
  handlers: {
    // Unlike the other stores, it keeps no time of the change: reading the clock would be one more step to journal.
    add: async (ctx: restate.ObjectContext, order: { count: number }) => {
      const count = (await countOf(ctx)) + order.count;
      ctx.set("count", count);
      return { count };
    },
    read: restate.handlers.object.shared(async (ctx) => ({ count: await countOf(ctx) })),
  },
});

await restate.serve({ services: [stock], port: Number(process.argv[2]) });
