// The variables by which the command line finds a cluster: see docs/developing/clients.md.

import { readToken } from "./textfile.js";
import type { ClientOptions, TlsOptions } from "./values.js";

/** It reads no file for what the program has given itself. */
export function readEnvironment(env: NodeJS.ProcessEnv, own: ClientOptions): { addresses: string[]; options: ClientOptions } {
  const given = (env.DIARCHY_ADDR || "127.0.0.1:7960").split(",").map((address) => address.trim());
  const hasScheme = (scheme: string): boolean => given.some((address) => address.startsWith(scheme));
  const tls = own.tls ?? tlsOf(env) ?? hasScheme("https://");
  if (tls && hasScheme("http://")) {
    throw new TypeError("DIARCHY_ADDR has http://, but https:// or DIARCHY_CA_FILE turns TLS on: leave one of them out");
  }
  return { addresses: given.map(hostPort), options: { token: own.token ?? tokenOf(env), tls } };
}

/** Keeps http://, which allows a token without TLS. */
function hostPort(address: string): string {
  const bare = address.replace(/^https:\/\/|\/$/g, "");
  if (!address.includes("://") || /:\d+$/.test(bare)) return bare;
  return `${bare}:${address.startsWith("https:") ? 443 : 80}`;
}

function tokenOf({ DIARCHY_TOKEN: token, DIARCHY_TOKEN_FILE: file }: NodeJS.ProcessEnv): string | undefined {
  if (token?.trim() || !file) return token?.trim() || undefined;
  const found = readToken(file);
  if (!found) process.emitWarning(`${file} has no token: it is empty, or has only comments`, "DiarchyWarning");
  return found;
}

function tlsOf(env: NodeJS.ProcessEnv): TlsOptions | undefined {
  const [ca, cert, key] = [env.DIARCHY_CA_FILE, env.DIARCHY_CERT_FILE, env.DIARCHY_KEY_FILE];
  if (!cert !== !key) throw new TypeError("set both DIARCHY_CERT_FILE and DIARCHY_KEY_FILE, or neither");
  if (cert && !ca) throw new TypeError("TLS needs DIARCHY_CA_FILE, the authority that signed the nodes' certificates");
  return ca ? { caFile: ca, certFile: cert, keyFile: key } : undefined;
}
