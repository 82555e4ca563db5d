// The client, which owns all connections and sessions.

import { inspect } from "node:util";

import { Cluster } from "./cluster.js";
import { readEnvironment } from "./environment.js";
import { Group } from "./group.js";
import { KV } from "./kv.js";
import { Attempts } from "./retry.js";
import type { Session } from "./session.js";
import type { ClientOptions, CreateOptions } from "./values.js";

// Background work refers to the cluster, but only the program and its groups refer to the client.
const dropped = new FinalizationRegistry<Cluster>((cluster) => cluster.disconnect());

/** A client of one cluster. It connects with its first request. While it is idle, it does not keep the process alive. */
export class Client implements AsyncDisposable {
  readonly #cluster: Cluster;
  readonly #groups = new Map<string, Group>();
  readonly #unclosed = new Set<Session>();

  /** One address ("host:port") is enough: the client learns the others. Several are an array, or joined by commas. */
  constructor(addresses: string | readonly string[], options: ClientOptions = {}) {
    if (typeof options !== "object") throw new TypeError("expected options: several addresses go into one array");
    this.#cluster = new Cluster(addresses, options);
    dropped.register(this, this.#cluster);
  }

  /** A client with the command line's variables, such as DIARCHY_ADDR. The options that are given come first. */
  static fromEnv({ token, tls, ...options }: ClientOptions = {}): Client {
    const found = readEnvironment(process.env, { token, tls });
    return new Client(found.addresses, { ...options, ...found.options });
  }

  /** The group with this name. Nothing is sent yet. */
  group(name: string): Group {
    if (typeof name !== "string") throw new TypeError(`expected the name of a group, not ${inspect(name)}`);
    let group = this.#groups.get(name);
    if (!group) {
      group = new Group({ cluster: this.#cluster, group: name, address: "" }, this.#unclosed, this);
      this.#groups.set(name, group);
    }
    return group;
  }

  /** The group with this name, as a key-value store. */
  kv(name: string): KV {
    return new KV(this.group(name));
  }

  /**
   * Creates the empty group `name`, with the build and the settings of `source`. The token must administer both.
   * This may be repeated, and succeeds if such a group exists already.
   */
  async createGroupFrom(source: string, name: string, options: CreateOptions = {}): Promise<void> {
    if (typeof source !== "string" || typeof name !== "string") throw new TypeError("expected the names of two groups");
    const { replicas, quota, inheritAccess = false } = options;
    const spec = { name, replicas: BigInt(replicas ?? 0), quota: BigInt(quota ?? 0), inheritAccess };
    const [route, limit] = [{ cluster: this.#cluster, group: name, address: "" }, this.#cluster.limit(options)];
    const attempts = new Attempts(route, limit, { writes: true, waitsMs: limit.leftMs });
    await attempts.ask((rpc, call) => rpc.createGroupFrom({ source, spec }, call));
  }

  /** Closes all sessions, and so releases all locks. Requests that are under way fail. */
  async close(): Promise<void> {
    await Promise.all([...this.#unclosed].map((session) => session.close()));
    this.#cluster.close();
    for (const session of this.#unclosed) session.end("the client has been closed"); // opened meanwhile
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
