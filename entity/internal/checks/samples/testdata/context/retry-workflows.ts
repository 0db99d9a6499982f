import type { Order } from "./services.js";

export { payments } from "./services.js";
export declare const warehouse: { ship(order: Order, id: string): Promise<void> };
