// What driver.ts uses of node-postgres, which is installed only while the benchmark runs.
declare module "pg" {
  export class Pool {
    constructor(options: { max: number; idleTimeoutMillis: number });
    query(statement: { name: string; text: string; values: unknown[] }): Promise<unknown>;
  }
}
