// A process may have several copies of this package: Next.js bundles one for pages and one for routes, and there is
// a build for `require` beside that for `import`. They share clients, and so each other's errors and values.

/** Makes `instanceof kind` accept the instances of the same class in other copies. Subclasses are not affected. */
export function shareAcrossCopies(kind: { prototype: object }, name: string): void {
  const brand = Symbol.for(`diarchy.${name}`);
  Object.defineProperty(kind.prototype, brand, { value: true });
  Object.defineProperty(kind, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this === kind) return typeof value === "object" && value !== null && brand in value;
      return Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}
