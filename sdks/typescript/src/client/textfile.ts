// Reads tokens, certificates and keys as editors, shells and mail programs leave them. The command line takes the same forms.

import { readFileSync } from "node:fs";

const USUAL_TOKEN = /^\S{16,}$/;

/** The first line that is neither blank nor a comment. A file may have none, because the node may need no token. */
export function readToken(path: string): string | undefined {
  const lines = read(path)
    .split("\n")
    .map((line) => line.trim());
  const [token, ...others] = lines.filter((line) => line !== "" && !line.startsWith("#"));
  if (token === undefined) return undefined;
  const where = `${path}: line ${lines.indexOf(token) + 1}`;
  if (!/^[ -~]+$/.test(token)) throw new TypeError(`${where} has a character that no token has`);
  if (!USUAL_TOKEN.test(token) && others.some((line) => USUAL_TOKEN.test(line))) {
    throw new TypeError(`${where} is not a token: if it is a heading, begin it with #`);
  }
  return token;
}

/** The file's blocks of this kind, without the indentation and blank lines that OpenSSL refuses. There is at least one. */
export function readPem(path: string, kind: "certificate" | "private key"): string[] {
  const text = read(path).replaceAll("----------BEGIN", "-----\n-----BEGIN"); // joined files, the first without a final newline
  // Indented blocks count only if there are no others: an authority may have been indented to turn it off.
  const indent = /^-----BEGIN.*^-----END/ms.test(text) ? "" : "[^\\S\\n]*";
  const blocks = text.match(new RegExp(`^${indent}-----BEGIN [A-Z ]*${kind.toUpperCase()}-----.*?-----END [A-Z ]*-----`, "gms"));
  if (!blocks) throw new TypeError(`${path} has no complete ${kind} in PEM`);
  // An encrypted key in the older format needs the blank line after its headers.
  return blocks.map((block) => `${block.trim()}\n`.replace(/\s*\n\s*/g, "\n").replace(/^DEK-Info:.*\n/m, "$&\n"));
}

/** Windows writes UTF-16, or a byte order mark. Files that were joined have several marks. */
function read(path: string): string {
  let bytes;
  try {
    bytes = readFileSync(path);
  } catch (thrown) {
    const error = thrown as NodeJS.ErrnoException;
    if (!error.path) error.message += ` '${path}'`; // as for a directory
    throw error;
  }
  const encoding = { fffe: "utf-16le", feff: "utf-16be" }[bytes.toString("hex", 0, 2)];
  const text = new TextDecoder(encoding).decode(bytes);
  if (text.includes("\0"))
    throw new TypeError(`${path} is not text in UTF-8, or in UTF-16 with a byte order mark: save it as UTF-8`);
  return text.replaceAll("\ufeff", "").replace(/\r\n?/g, "\n");
}
