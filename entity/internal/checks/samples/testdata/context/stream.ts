import type { Client } from "meshnode";
import type { chat } from "./stream.page.js";

export declare const client: Client<typeof chat>;
