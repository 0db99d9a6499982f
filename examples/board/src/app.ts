// The whole server. The nodes verify each user's token, and policy.yaml decides who may open which
// board.
import { type Caller, EntityError, entity } from "meshnode";
import { serve } from "meshnode/node";
import { z } from "zod";

type Author = { user: string; name: string };
export type Note = Author & { id: number; text: string; x: number; y: number };
export type Message = Author & { index: number; text: string; at: number };
export type BoardEvent = { message?: Message; note?: number };
export type Board = typeof board;

const maxNotes = 100;
const maxMessages = 1000;
const fraction = z.number().min(0).max(1);
const content = z.object({ text: z.string().max(140), x: fraction, y: fraction });

const board = entity("board", {
  state: { notes: [] as Note[], lastNote: 0, messages: 0 },
  // Requests come straight from the internet.
  requests: {
    Add: content,
    Edit: content.partial().extend({ id: z.int() }),
    Remove: z.int(),
    Say: z.string().trim().min(1).max(500),
    History: z.int().min(0),
  },
  queries: {
    Notes: (ctx) => ctx.state.notes,
    History: async (ctx, from) =>
      (await ctx.list<Message>("messages").range({ from })).map(([, message]) => message),
  },
  methods: {
    Add(ctx, note) {
      if (ctx.state.notes.length >= maxNotes) {
        throw new EntityError(409, "The board is full. Remove a note first.");
      }
      const id = ++ctx.state.lastNote;
      ctx.state.notes.push({ ...note, ...author(ctx.caller), id });
      ctx.publish({ note: id });
    },
    Edit(ctx, change) {
      Object.assign(find(ctx.state.notes, change.id), change);
      ctx.publish({ note: change.id });
    },
    Remove(ctx, id) {
      if (find(ctx.state.notes, id).user !== ctx.caller.name) {
        throw new EntityError(403, "Only its author can remove a note.");
      }
      ctx.state.notes = ctx.state.notes.filter((note) => note.id !== id);
      ctx.publish({ note: id });
    },
    async Say(ctx, text) {
      const message = { ...author(ctx.caller), index: ctx.state.messages++, text, at: Date.now() };
      await ctx.list<Message>("messages").push(message);
      await ctx.list("messages").trim(maxMessages);
      ctx.publish({ message });
    },
  },
});

function author({ name, claims }: Caller): Author {
  return { user: name, name: String(claims.name ?? name).slice(0, 40) };
}

function find(notes: Note[], id: number): Note {
  const note = notes.find((note) => note.id === id);
  if (!note) throw new EntityError(404, "That note has been removed.");
  return note;
}

await serve(board);
