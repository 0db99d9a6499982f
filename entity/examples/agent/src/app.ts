import { serve } from "meshnode/node";
import { agent } from "./agent.js";

await serve(agent);
