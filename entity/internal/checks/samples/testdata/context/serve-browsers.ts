import { type Client, entity, type PresenceEntry } from "meshnode";

const board = entity("board", {
  state: { notes: [] as string[] },
  methods: { Say: (ctx, text: string) => ctx.state.notes.push(text) },
  queries: { Notes: (ctx) => ctx.state.notes },
});

export declare const client: Client<typeof board>;
export declare function getAccessToken(): Promise<string>;
export declare function draw(everyone: readonly PresenceEntry<{ x: number }>[]): void;
