// A client's TLS settings, whose files may be replaced while it runs.

import { X509Certificate } from "node:crypto";
import { resolve } from "node:path";
import { createSecureContext, type SecureContext, type SecureContextOptions } from "node:tls";
import { isDeepStrictEqual } from "node:util";

import { readText } from "./textfile.js";
import type { TlsOptions } from "./values.js";

type Part = "ca" | "cert" | "key";
type Contents = Partial<Record<Part, string>>;

export class Credentials {
  readonly #fixed: SecureContextOptions;
  readonly #paths = new Map<Part, string>();
  #contents: Contents;
  #context: SecureContext;

  constructor(options: TlsOptions) {
    for (const part of ["ca", "cert", "key"] as const) {
      const path = options[`${part}File`];
      if (path && options[part]) throw new TypeError(`tls has both ${part} and ${part}File: leave one of them out`);
      if (path) this.#paths.set(part, resolve(path));
    }
    this.#fixed = { ...options };
    this.#contents = this.#read();
    this.#context = secureContext({ ...this.#fixed, ...this.#contents });
  }

  /** The context for a new connection. */
  current(): SecureContext {
    try {
      const contents = this.#read();
      if (!isDeepStrictEqual(contents, this.#contents)) {
        if (contents.ca) new X509Certificate(contents.ca); // a context would take a truncated file for an empty list
        this.#context = secureContext({ ...this.#fixed, ...contents });
        this.#contents = contents;
      }
    } catch {
      // The files are missing or half replaced. The next connection tries again.
    }
    return this.#context;
  }

  #read(): Contents {
    return Object.fromEntries([...this.#paths].map(([part, path]) => [part, readText(path)]));
  }
}

function secureContext(options: SecureContextOptions): SecureContext {
  if (!options.cert !== !options.key) throw new TypeError("tls needs both cert and key, or neither");
  for (const name of ["ca", "cert", "key"] as const) {
    // Node would take a path for an empty list of authorities, and later blame the node's certificate.
    if ([options[name]].flat().some((pem) => (typeof pem === "string" || Buffer.isBuffer(pem)) && !pem.includes("-----BEGIN"))) {
      throw new TypeError(`tls.${name} is not PEM: pass the content of the file, not its path`);
    }
  }
  return createSecureContext(options);
}
