// Reads tokens, certificates and keys as editors, shells and mail programs leave them. The command line takes the same forms.

import { readFileSync } from "node:fs";

const USUAL_TOKEN = /^\S{16,}$/;
const BLOCK = /^-----BEGIN ([A-Z0-9 ]+)-----[ \t]*\n((?:(?!.*-----).*\n)*)-----END \1-----[ \t]*$/gm;

/** The first line that is neither blank nor a comment. A file may have none, because the node may need no token. */
export function readToken(path: string): string | undefined {
  const text = read(path);
  const lines = trimmedLines(text);
  const [token, ...others] = lines.filter((line) => line !== "" && !line.startsWith("#"));
  if (token === undefined) return undefined;
  const where = `${path}: line ${lines.indexOf(token) + 1}`;
  if (!/^[ -~]+$/.test(token)) throw new TypeError(`${where} has a character that no token has${encodingAdvice(text)}`);
  if (!USUAL_TOKEN.test(token) && others.some((line) => USUAL_TOKEN.test(line))) {
    throw new TypeError(`${where} is not a token: if it is a heading, begin it with #`);
  }
  return token;
}

/** The file's blocks of this kind, in the strict form that every TLS library reads. There is at least one. */
export function readPem(path: string, kind: "certificate" | "private key"): string[] {
  const text = read(path).replaceAll("----------BEGIN", "-----\n-----BEGIN"); // joined files, the first without a final newline
  let blocks = [...text.matchAll(BLOCK)];
  // Indented blocks count only if there are no others: an authority may have been indented to turn it off.
  if (blocks.length === 0) blocks = [...trimmedLines(text).join("\n").matchAll(BLOCK)];
  if (!blocks[0]) throw new TypeError(`${path} is not a complete PEM file; expected a ${kind}${encodingAdvice(text)}`);
  const wanted = blocks.filter(([, label]) => label!.endsWith(kind.toUpperCase()));
  if (wanted.length === 0) throw new TypeError(`${path} should hold a ${kind} and holds a "${blocks[0][1]}"`);
  return wanted.map(([, label, body]) => strict(label!, trimmedLines(body!)));
}

function strict(label: string, body: string[]): string {
  const headers = body.filter((line) => line.includes(":")); // of an encrypted key in the older format
  const base64 = body.filter((line) => !line.includes(":")).join("");
  const lines = base64.replace(/\s/g, "").match(/.{1,64}/g) ?? [];
  return [`-----BEGIN ${label}-----`, ...(headers.length > 0 ? [...headers, ""] : []), ...lines, `-----END ${label}-----\n`].join(
    "\n",
  );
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
  return new TextDecoder(encoding).decode(bytes).replaceAll("\ufeff", "").replace(/\r\n?/g, "\n");
}

function trimmedLines(text: string): string[] {
  return text.split("\n").map((line) => line.trim());
}

function encodingAdvice(text: string): string {
  return text.includes("\0") ? ". It has NUL bytes: if it is text, save it as UTF-8" : "";
}
