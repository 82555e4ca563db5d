// Cuts the long maps out of a snapshot's JSON, so that they can be parsed piece by piece. Most of what JSON.parse makes of a
// map is garbage a moment later. V8 frees that cheaply only if little is made at once.

export const PIECE_BYTES = 1 << 18;

/** In valid JSON, this is never within a string, where its quotes would be escaped. */
const MAP = Buffer.from('{"$Map":[');
const [QUOTE, COMMA, BACKSLASH] = [0x22, 0x2c, 0x5c];
const [OPEN_ARRAY, CLOSE_ARRAY, OPEN_OBJECT, CLOSE_OBJECT] = [0x5b, 0x5d, 0x7b, 0x7d];

export interface Pieces {
  /** The JSON, with {"$Map":7} for a long map. */
  readonly rest: string;
  /** For each such number, arrays that together have the map's pairs. */
  readonly maps: string[][];
}

/** It validates nothing: what is wrong with the JSON is then wrong with the rest, or with a piece. */
export function inPieces(json: Buffer): Pieces {
  const maps: string[][] = [];
  let [rest, taken] = ["", 0];
  let found = json.length > PIECE_BYTES ? json.indexOf(MAP) : -1;
  while (found >= 0) {
    const opening = found + MAP.length - 1;
    const ends = endsOfPieces(json, opening);
    const closing = ends.at(-1) ?? json.length;
    if (ends.length > 1) {
      rest += json.toString("utf8", taken, opening) + String(maps.length);
      maps.push(ends.map((end, i) => `[${json.toString("utf8", (ends[i - 1] ?? opening) + 1, end)}]`));
      taken = closing + 1;
    }
    found = json.indexOf(MAP, closing);
  }
  return { rest: rest + json.toString("utf8", taken), maps };
}

/** The places of some of an array's own commas, and of its closing bracket. Without that bracket, there are none. */
function endsOfPieces(json: Buffer, opening: number): number[] {
  const ends = [];
  let [depth, cutFrom] = [0, opening + PIECE_BYTES];
  for (let at = opening + 1; at < json.length; at++) {
    const byte = json[at];
    if (byte === QUOTE) {
      for (at++; at < json.length && json[at] !== QUOTE; at++) if (json[at] === BACKSLASH) at++;
    } else if (byte === OPEN_ARRAY || byte === OPEN_OBJECT) {
      depth++;
    } else if (byte === CLOSE_ARRAY || byte === CLOSE_OBJECT) {
      if (depth-- === 0) return byte === CLOSE_ARRAY ? [...ends, at] : [];
    } else if (byte === COMMA && depth === 0 && at >= cutFrom) {
      ends.push(at);
      cutFrom = at + PIECE_BYTES;
    }
  }
  return [];
}
