// What a snapshot or restore must know if it is part of an upgrade. Authors override both, so it is no argument of theirs.

let dropped: Set<string> | undefined;

/** Of a path, only the last name counts here. The node checks that no other field of that name is lost. */
export function duringHandover<T>(isUpgrade: boolean, dropFields: readonly string[], run: () => T): T {
  const lastName = (path: string): string => path.split(".").findLast((name) => name !== "*") ?? "*";
  dropped = isUpgrade ? new Set(dropFields.map(lastName)) : undefined;
  try {
    return run();
  } finally {
    dropped = undefined;
  }
}

export function isHandover(): boolean {
  return dropped !== undefined;
}

export function drops(field: string): boolean {
  return dropped !== undefined && (dropped.has(field) || dropped.has("*"));
}
