// Tokens, certificates and keys as people save them.

import assert from "node:assert/strict";
import { createPrivateKey } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import tls from "node:tls";

import { Client } from "diarchy";

import { readEnvironment } from "../src/client/environment.js";
import { readPem, readToken } from "../src/client/textfile.js";

type Content = string | Buffer;

const sample = (name: string) => readFileSync(new URL(`../../suite/testdata/tls/${name}.pem`, import.meta.url), "utf8");
const [ca, cert, key, otherCa] = [sample("ca"), sample("shop"), sample("shop-key"), sample("other-ca")];
const token = "the-token-of-the-shop";
const directory = mkdtempSync(join(tmpdir(), "files-"));
after(() => rmSync(directory, { recursive: true }));

function save(name: string, content: Content): string {
  writeFileSync(join(directory, name), content);
  return join(directory, name);
}

function open(contents: { ca?: Content; cert?: Content; key?: Content }, passphrase?: string): Client {
  const all = { ca, cert, key, ...contents };
  const files = { caFile: save("ca", all.ca), certFile: save("cert", all.cert), keyFile: save("key", all.key) };
  return new Client("a:1", { tls: { ...files, passphrase } });
}

test("the runtime gets only the blocks of each file, and no path", (t) => {
  const create = t.mock.method(tls, "createSecureContext");
  syncBuiltinESMExports();
  for (const form of [
    (text: string) => "\ufeff" + text,
    (text: string) => Buffer.from("\ufeff" + text.replaceAll("\n", "\r\n"), "utf16le"),
    (text: string) => Buffer.from("\ufeff" + text, "utf16le").swap16(),
    (text: string) => text.replaceAll("\n", "\r"),
    (text: string) => text.trim(),
    (text: string) => "  " + text.replaceAll("\n", "\xa0\n\n  "),
    (text: string) => Buffer.from("# Müller\n" + text, "latin1"),
  ]) {
    assert.equal(readToken(save("token", form(token + "\n"))), token);
    open({ ca: form(ca), cert: form(cert), key: form(key) });
    assert.deepEqual(create.mock.calls.at(-1)?.arguments, [{ ca, cert, key, passphrase: undefined }]);
  }
});

test("joined files", () => {
  const blocks = (text: string) => readPem(save("joined", text), "certificate");
  assert.deepEqual(blocks(otherCa.trim() + ca), [otherCa, ca]);
  assert.deepEqual(blocks(`\ufeff${otherCa}\ufeff${ca}`), [otherCa, ca]);
  assert.deepEqual(blocks(otherCa.replace(/^-/gm, " -") + ca), [ca]);
  assert.deepEqual(blocks(" " + ca), [ca]);
  assert.deepEqual(blocks(ca.replaceAll("\n", "\n  ")), [ca]);
  assert.deepEqual(blocks(key + cert), [cert]);
});

test("an encrypted key needs its passphrase", () => {
  for (const type of ["pkcs8", "sec1"] as const) {
    const encrypted = createPrivateKey(key).export({ type, format: "pem", cipher: "aes-128-cbc", passphrase: "right" });
    open({ key: encrypted }, "right");
    assert.throws(() => open({ key: encrypted }), /key contains an encrypted key/);
  }
});

test("errors name the file", () => {
  const withoutSecondLine = (text: string) => text.replace(/\n.*/, "");
  for (const [part, content, cause] of [
    ["ca", "", "has no complete certificate in PEM"],
    ["ca", ca.slice(0, 200), "has no complete certificate in PEM"],
    ["ca", Buffer.from(ca, "utf16le"), "is not text in UTF-8"],
    ["ca", otherCa + withoutSecondLine(ca), "contains a damaged certificate"],
    ["cert", withoutSecondLine(cert), "contains a damaged certificate"],
    ["cert", key, "has no complete certificate in PEM"],
    ["key", cert, "has no complete private key in PEM"],
    ["key", withoutSecondLine(key), "contains a damaged key"],
    ["key", sample("other-key"), "does not belong to the certificate"],
  ] as const) {
    const isExpected = (error: Error) => error.message.includes(`${join(directory, part)} ${cause}`);
    assert.throws(() => open({ [part]: content }), isExpected);
  }
  assert.throws(() => readToken(directory), /EISDIR.*files-/);
});

test("a token file without a usable token", (t) => {
  assert.throws(() => readToken(save("secret", `\nShop\n${token}`)), /secret: line 2 is not a token/);
  assert.throws(() => readToken(save("secret", Buffer.from(token, "utf16le"))), /secret is not text .* save it as UTF-8/);
  assert.throws(() => readToken(save("secret", `“${token}”`)), /secret: line 1 has a character that no token has/);
  const warn = t.mock.method(process, "emitWarning", () => {});
  readEnvironment({ DIARCHY_TOKEN_FILE: save("secret", "# later\n") }, {});
  assert.match(String(warn.mock.calls[0]?.arguments[0]), /secret has no token/);
});
