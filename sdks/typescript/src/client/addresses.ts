// The addresses of nodes, and those to which a token may go.

import { BlockList, isIP } from "node:net";
import { inspect } from "node:util";

import type { ClientOptions } from "./values.js";

const HTTP = /^http:\/\//;
const LOOPBACK = new BlockList();
LOOPBACK.addSubnet("127.0.0.0", 8);
LOOPBACK.addAddress("::1", "ipv6");

export interface Addresses {
  /** As "host:port". */
  readonly configured: readonly string[];
  /** False if a connection to this address would expose the token. */
  readonly mayUse: (address: string) => boolean;
}

/** Checks the addresses that the program has given. */
export function readAddresses(addresses: string | readonly string[], { token, tls }: ClientOptions): Addresses {
  const given = typeof addresses === "string" ? addresses.trim().split(/\s*,\s*/) : [addresses].flat();
  const configured = given.map((address) => (typeof address === "string" ? address.replace(HTTP, "") : address));
  if (configured.length === 0 || !configured.every(isAddress)) {
    throw new TypeError(`expected a node's client port as "host:port", or an array of them, not ${inspect(addresses)}`);
  }
  const plain = configured.filter((address, i) => address !== given[i]);
  if (tls && plain.length > 0) throw new TypeError("an address has http://, but tls is set: leave one of them out");
  // A loopback address may be a tunnel, so its http:// says nothing about the network.
  const staysLocal = !!token && !tls && plain.every(isLoopback);
  const mayUse = (address: string): boolean => !staysLocal || isLoopback(address);
  const exposed = configured.find((address) => !mayUse(address));
  if (exposed) {
    const advice = `set DIARCHY_CA_FILE or tls, or use the address http://${exposed} on a network that you trust`;
    throw new TypeError(`the token is not sent to ${exposed} without TLS: ${advice}`);
  }
  return { configured, mayUse };
}

export function isAddress(address: unknown): boolean {
  return typeof address === "string" && /^(\[[\da-f:.]+\]|[\w.-]+):\d{1,5}$/i.test(address) && URL.canParse(`http://${address}`);
}

function isLoopback(address: string): boolean {
  const host = address.replace(/^\[|\]?:\d+$/g, "");
  const version = isIP(host);
  return version ? LOOPBACK.check(host, version === 4 ? "ipv4" : "ipv6") : /(^|\.)localhost$/.test(host);
}
