import { type Client, entity } from "meshnode";
import type { counter } from "./counter.js";

const issue = entity("issue", {
  state: { assignee: "", title: "" },
  indexes: { assignee: (state) => state.assignee },
  methods: {},
  queries: { Summary: (ctx) => ctx.state.title },
});

export declare const client: Client<typeof counter | typeof issue>;
export declare function getAccessToken(): Promise<string>;
