export { payments } from "./services.js";
export declare const disks: {
  renewLease(disk: string): Promise<void>;
  copy(disk: string, signal: AbortSignal): Promise<void>;
};
export declare const travel: {
  book(leg: string, id: string): Promise<string>;
  release(booking: string): Promise<void>;
};
