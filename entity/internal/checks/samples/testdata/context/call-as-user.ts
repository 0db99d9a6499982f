export declare function cookies(): Promise<{ get(name: string): { value: string } | undefined }>;

type Handler = (
  request: { cookies: { token?: string }; ip: string | undefined },
  response: { send(body: unknown): void },
) => Promise<void>;
export declare const app: { get(path: string, handler: Handler): void };
