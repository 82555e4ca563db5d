// LIKE for builds of SQLite with ICU, with the same results. ICU's own tries every place for every %, so a client's pattern
// of a few dozen takes for ever, and would halt the group. This one takes the first place that fits, which is as good as any.

/** V8 may refuse a RegExp of thousands of characters. */
const PIECE_MAX = 100;

/** Returns what tells whether a text fits. An empty escape means none. */
export function likeOf(pattern: string, escape: string): (text: string) => boolean {
  const parts = partsOf(pattern, escape).map(searchFor);
  return (text) => {
    let at: number | undefined = 0;
    for (const search of parts) if ((at = search(text, at)) === undefined) return false;
    return true;
  };
}

/** What stands between two %, as the sources of a RegExp for each character. */
function partsOf(pattern: string, escape: string): string[][] {
  let part = ["^"];
  const parts = [part];
  let isEscaped = false;
  for (const char of pattern) {
    const isSpecial: boolean = !isEscaped;
    isEscaped = isSpecial && char === escape;
    if (isEscaped) continue;
    if (isSpecial && char === "%") parts.push((part = []));
    else part.push(isSpecial && char === "_" ? "." : char.replace(/[$()*+.?[\\\]^{|}]/, "\\$&"));
  }
  const fitsNothing = isEscaped && part.every((source) => source === "."); // wildcards, and then an escape at the end
  part.push(fitsNothing ? "(?!)" : "$");
  return parts;
}

/** The search returns the end of the first place that fits. With the flags i and u, case is folded as in ICU. */
function searchFor(part: string[]): (text: string, from: number) => number | undefined {
  const piece = (start: number, flag: string): RegExp => new RegExp(part.slice(start, start + PIECE_MAX).join(""), `isu${flag}`);
  const first = piece(0, "g");
  const others: RegExp[] = [];
  for (let start = PIECE_MAX; start < part.length; start += PIECE_MAX) others.push(piece(start, "y"));
  return (text, from) => {
    first.lastIndex = from;
    for (let found; (found = first.exec(text));) {
      let at = first.lastIndex;
      const fits = others.every((other) => {
        other.lastIndex = at;
        const follows = other.test(text);
        at = other.lastIndex;
        return follows;
      });
      if (fits) return at;
      first.lastIndex = found.index + ((text.codePointAt(found.index) ?? 0) > 0xffff ? 2 : 1);
    }
    return undefined;
  };
}
