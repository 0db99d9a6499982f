import { Client } from "meshnode";
import { cookies } from "next/headers";

const client = new Client({ token: async () => (await cookies()).get("token")?.value ?? null });
const own = new Client();

export default async function Page() {
  const name = await client
    .call("profile.Who", "k")
    .catch((error) => error.status ?? Promise.reject(error));
  await own.call("profile.Who", "k"); // takes the socket
  return <p>{`[${name}]`}</p>;
}
