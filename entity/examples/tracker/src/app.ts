// The whole server. Pages watch these queries, so the methods only change the state.
import { EntityError, entity, type RunStatus, workflow } from "meshnode";
import { serve } from "meshnode/node";
import { z } from "zod";

export type Tracker = typeof team | typeof issue;
export type Comment = { id: string; author: string; text: string };
/** Its key is TEAM/ID. Only members see it, and if it is private only its author and assignee. */
export type Issue = {
  team: string;
  title: string;
  author: string;
  assignee: string | null;
  private: boolean;
  done: boolean;
  created: number;
  /** The latest run of the workflow `review`. */
  review: { id: string; requester: string } | null;
};

const maxMembers = 200;
const maxComments = 1000;
const teamOf = (key: string) => key.split("/")[0]!;

const team = entity("team", {
  state: { members: [] as string[] },
  internal: ["Has"],
  queries: {
    Authorize: ({ state, caller }, { method }) =>
      method === "Join" || state.members.includes(caller.name),
    Members: ({ state }) => state.members,
    Has: ({ state }, user: string) => state.members.includes(user),
  },
  methods: {
    Join({ state, caller }) {
      if (state.members.includes(caller.name)) return;
      if (state.members.length >= maxMembers) throw new EntityError(409, "This team is full.");
      state.members.push(caller.name);
    },
    Leave({ state, caller }) {
      state.members = state.members.filter((member) => member !== caller.name);
    },
  },
});

const issue = entity("issue", {
  state: { assignee: null, done: false, review: null } as Issue,
  indexes: {
    team: (state) => `${state.team}/${state.created}`,
    assignee: (state) => state.assignee,
  },
  // Requests come straight from the internet.
  requests: {
    Create: z.object({ title: z.string().trim().min(1).max(140), private: z.boolean() }),
    Edit: z
      .object({ assignee: z.string().max(255).nullable(), done: z.boolean(), private: z.boolean() })
      .partial(),
    Comment: z.object({ id: z.uuid(), text: z.string().trim().min(1).max(300) }),
  },
  queries: {
    async Authorize(ctx, { method, exists }) {
      const { state, caller } = ctx;
      const isVisible = !state.private || [state.author, state.assignee].includes(caller.name);
      const isAllowed = method === "Create" ? !exists : exists && isVisible;
      return isAllowed && (await ctx.query("team.Has", teamOf(ctx.key), caller.name));
    },
    Summary: (ctx): Issue => ctx.state,
    async Comments(ctx) {
      const rows = await ctx.list<Comment>("comments").range({ limit: maxComments });
      return rows.map(([, comment]) => comment);
    },
    async Review(ctx): Promise<Pick<RunStatus, "status" | "progress"> | null> {
      if (!ctx.state.review) return null;
      const { status, progress } = await ctx.query("review.Status", ctx.state.review.id);
      return { status, progress };
    },
  },
  methods: {
    Create({ state, key, caller, now }, fields) {
      Object.assign(state, fields, { team: teamOf(key), author: caller.name, created: now() });
    },
    async Edit(ctx, change) {
      if ("private" in change && ctx.caller.name !== ctx.state.author) {
        throw new EntityError(403, "Only its author can change who sees an issue.");
      }
      if (change.assignee && !(await ctx.query("team.Has", ctx.state.team, change.assignee))) {
        throw new EntityError(409, `${change.assignee} must join the team first.`);
      }
      Object.assign(ctx.state, change);
    },
    async Comment(ctx, comment) {
      await ctx.list<Comment>("comments").push({ ...comment, author: ctx.caller.name });
      await ctx.list("comments").trim(maxComments);
    },
    RequestReview(ctx) {
      ctx.state.review = { id: crypto.randomUUID(), requester: ctx.caller.name };
      ctx.send("review.Start", ctx.state.review.id, ctx.key);
    },
    Approve(ctx) {
      const { review } = ctx.state;
      if (!review) throw new EntityError(409, "Request a review first.");
      if (review.requester === ctx.caller.name) {
        throw new EntityError(403, "Ask a teammate to approve your request.");
      }
      ctx.send("review.Signal", review.id, { name: "approved", value: ctx.caller.name });
    },
  },
});

const review = workflow("review", async (run, issueKey: string) => {
  run.setProgress("Waiting for approval");
  const approver = await run.signal<string>("approved", { timeout: "72h" });
  if (!approver) return run.setProgress("Not approved within three days");
  await run.call("close", "issue.Edit", issueKey, { done: true });
  run.setProgress(`Approved by ${approver}`);
});

await serve([team, issue, review]);
