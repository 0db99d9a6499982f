export { mail } from "./services.js";
