// A client's TLS settings, whose files may be replaced while it runs.

import { createPrivateKey, X509Certificate } from "node:crypto";
import { resolve } from "node:path";
import { createSecureContext, type SecureContext, type SecureContextOptions } from "node:tls";
import { isDeepStrictEqual } from "node:util";

import { readPem } from "./textfile.js";
import type { TlsOptions } from "./values.js";

type Part = "ca" | "cert" | "key";
/** The PEM blocks of each file. */
type Contents = ReadonlyMap<Part, string[]>;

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
    // Bun has options with the names of the paths, and would read the files itself.
    this.#fixed = Object.fromEntries(Object.entries(options).filter(([name]) => !/^(ca|cert|key)File$/.test(name)));
    this.#contents = this.#read();
    this.#context = this.#parse(this.#contents);
  }

  /** The context for a new connection. */
  current(): SecureContext {
    try {
      const contents = this.#read();
      if (!isDeepStrictEqual(contents, this.#contents)) {
        this.#context = this.#parse(contents);
        this.#contents = contents;
      }
    } catch {
      // The files are missing or half replaced. The next connection tries again.
    }
    return this.#context;
  }

  /** Names the file that may have caused this failure of a new connection. */
  advice(failure: string): string {
    const [ca, cert] = [this.#paths.get("ca"), this.#paths.get("cert")];
    if (ca && /unable to (verify|get)|self.signed/.test(failure)) return ` (is ${ca} the authority of this cluster?)`;
    if (cert && /alert/i.test(failure)) return ` (is ${cert} from this cluster's authority, and still valid?)`;
    return "";
  }

  #read(): Contents {
    return new Map([...this.#paths].map(([part, path]) => [part, readPem(path, part === "key" ? "private key" : "certificate")]));
  }

  /** A context alone would name no file, skip a damaged authority, and ignore a key of another type than its certificate's. */
  #parse(contents: Contents): SecureContext {
    const [caPath, certPath, keyPath] = (["ca", "cert", "key"] as const).map((part) => this.#paths.get(part));
    const certificates = (part: Part, path: string | undefined) =>
      explained(`${path} contains a damaged certificate`, () => contents.get(part)?.map((pem) => new X509Certificate(pem)));
    certificates("ca", caPath);
    const [leaf, pem] = [certificates("cert", certPath)?.[0], contents.get("key")?.[0]];
    if (pem) {
      const problem = pem.includes("ENCRYPTED") ? "an encrypted key, and tls.passphrase does not fit" : "a damaged key";
      const key = explained(`${keyPath} contains ${problem}`, () =>
        createPrivateKey({ key: pem, passphrase: this.#fixed.passphrase ?? "" }),
      );
      if (leaf && !leaf.checkPrivateKey(key))
        throw new TypeError(`the key ${keyPath} does not belong to the certificate ${certPath}`);
    }
    return secureContext({
      ...this.#fixed,
      ...Object.fromEntries([...contents].map(([part, blocks]) => [part, blocks.join("")])),
    });
  }
}

function explained<T>(problem: string, parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    throw new TypeError(`${problem}: ${(cause as Error).message}`, { cause });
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
