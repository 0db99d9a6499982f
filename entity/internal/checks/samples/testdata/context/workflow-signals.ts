import type { Client } from "meshnode";

export { mail } from "./services.js";
export declare const client: Client;
