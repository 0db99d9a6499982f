export type PathStep = PropertyKey | { readonly key: PropertyKey };

type Issue = {
  readonly message: string;
  readonly path?: readonly PathStep[] | undefined;
};

export type Verdict = { readonly value?: unknown; readonly issues?: readonly Issue[] | undefined };

/** A validator that implements Standard Schema, as those of zod and valibot do. */
export interface Schema {
  /** @internal */
  readonly "~standard": {
    readonly validate: (value: unknown) => Verdict | Promise<Verdict>;
    readonly types?: { readonly input: unknown; readonly output: unknown } | undefined;
    readonly jsonSchema?: {
      readonly input: (options: {
        target: "draft-2020-12";
        libraryOptions?: Record<string, unknown>;
      }) => unknown;
    };
  };
}

export type InputOf<S> = S extends Schema ? NonNullable<S["~standard"]["types"]>["input"] : never;

export type OutputOf<S> = S extends Schema ? NonNullable<S["~standard"]["types"]>["output"] : never;
