import { UserManager, type UserManagerSettings } from "oidc-client-ts";

/** The file config.json. */
export type Config = { addresses: string[]; oidc?: Omit<UserManagerSettings, "redirect_uri"> };
export type Session = {
  /** The user with whom the page has loaded. */
  user: string;
  token: () => Promise<string>;
  /** Signs in without loading the page again, and returns the user whom `token` now identifies. */
  switchUser: () => Promise<string>;
};
/** A session lasts as long as its tab. Signing in loads the page again. */
export type Auth = { session?: Session; error?: string; signIn: (name: string) => Promise<void> };

export function signOut() {
  sessionStorage.clear();
  location.reload();
}

/** Signs in as anyone, with the tokens of `meshnode dev`. */
export function devAuth(addresses: string[]): Auth {
  let name = sessionStorage.getItem("name") ?? "";
  async function switchUser() {
    name = prompt("Sign in as")?.trim() || name;
    sessionStorage.setItem("name", name);
    return name;
  }
  async function ask(address: string): Promise<string> {
    const response = await fetch(`${address}/v1/dev/token`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ sub: name }),
    });
    if (!response.ok) throw new Error(`${address} issues no tokens; start it with meshnode dev`);
    return (await response.json()).token;
  }
  return {
    session: name
      ? { user: name, switchUser, token: () => Promise.any(addresses.map(ask)) }
      : undefined,
    async signIn(name) {
      sessionStorage.setItem("name", name);
      location.reload();
    },
  };
}

/**
 * Signs in by the authorization code flow with PKCE, and renews the access token with the refresh
 * token.
 */
export async function oidcAuth(settings: NonNullable<Config["oidc"]>): Promise<Auth> {
  const users = new UserManager({
    redirect_uri: location.origin + location.pathname,
    automaticSilentRenew: false,
    ...settings,
  });
  const signIn = () => users.signinRedirect();
  const url = new URL(location.href);
  if (url.searchParams.has("state")) {
    history.replaceState(null, "", url.pathname);
    try {
      await users.signinCallback(url.href);
    } catch (error) {
      return { signIn, error: (error as Error).message };
    }
  }
  let user = await users.getUser();
  if (!user || user.expired) return { signIn };

  let renewal: Promise<unknown> | undefined; // shared, because a refresh token may work only once
  async function token() {
    if ((user!.expires_in ?? 0) < 120) {
      renewal ??= users
        .signinSilent()
        .then((renewed) => (user = renewed ?? user))
        .finally(() => (renewal = undefined));
      await renewal;
    }
    return user!.access_token;
  }
  async function switchUser() {
    const next = await users.signinPopup({ prompt: "login" });
    await renewal?.catch(() => {}); // it would restore the previous user
    user = next;
    await users.storeUser(next);
    return next.profile.sub;
  }
  return {
    signIn,
    session: { user: user.profile.sub, switchUser, token },
  };
}
