// Chooses a replica in the client's zone for the first attempt of a read. That node answers from its own replica
// if it can, and forwards the read otherwise. So the choice decides only how long a read takes.

import { randomInt } from "node:crypto";

import type { NodeInfo } from "../gen/diarchy_pb.js";

const AVOID_FOR_MS = 5000;

/** How a group's reads of one consistency have fared in the client's zone. */
export class NearReads {
  answered = 0;
  /** Each makes the client choose the zone's next replica. */
  failures = 0;
  #avoidUntil = -Infinity;

  get isAvoided(): boolean {
    return performance.now() < this.#avoidUntil;
  }

  /** Makes the reads take the usual path for a while. */
  avoid(): void {
    if (this.isAvoided) return;
    this.#avoidUntil = performance.now() + AVOID_FOR_MS;
    this.failures++;
  }
}

export class Zone {
  isListed = false;
  readonly #name: string;
  readonly #spread = randomInt(1 << 16); // so that many clients spread over the replicas of a zone
  readonly #replicas = new Map<string, string[]>(); // addresses by group

  constructor(name: string) {
    this.#name = name;
  }

  /** Takes the replicas from a node's list. */
  adopt(nodes: readonly Pick<NodeInfo, "zone" | "status" | "groups" | "clientAddr">[]): void {
    this.isListed = true;
    this.#replicas.clear();
    for (const { zone, status, groups, clientAddr } of nodes) {
      if (zone !== this.#name || status === "failed" || status === "left") continue;
      for (const group of groups) this.#replicas.set(group, [...(this.#replicas.get(group) ?? []), clientAddr]);
    }
  }

  /** The leader comes first if it is in the zone, because it never has to forward. */
  candidates(group: string, leader: string, past: NearReads): string[] {
    const addresses = this.#replicas.get(group);
    if (!addresses || past.isAvoided) return [];
    const first = addresses.includes(leader) ? addresses.indexOf(leader) : (this.#spread + past.failures) % addresses.length;
    return [...addresses.slice(first), ...addresses.slice(0, first)];
  }
}
