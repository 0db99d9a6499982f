import type { Client } from "meshnode";

export { mail, payments } from "./services.js";
export declare const client: Client;
