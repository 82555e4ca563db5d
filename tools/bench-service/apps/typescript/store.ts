export type Operation = (item: string) => Promise<unknown>;

export interface Store {
  what: string;
  add: Operation;
  read: Operation;
}
