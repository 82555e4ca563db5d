// What service.ts uses of Restate's SDK, which is installed only while the benchmark runs.
declare module "@restatedev/restate-sdk" {
  export interface ObjectSharedContext {
    get<T>(name: string): Promise<T | null>;
  }
  export interface ObjectContext extends ObjectSharedContext {
    set(name: string, value: unknown): void;
  }
  export const handlers: { object: { shared(handler: (ctx: ObjectSharedContext) => Promise<unknown>): unknown } };
  export function object(definition: { name: string; handlers: Record<string, unknown> }): unknown;
  export function serve(options: { services: unknown[]; port: number }): Promise<number>;
}
