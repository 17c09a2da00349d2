// Single sign-on: the way to the identity provider, and back to the page that was asked for.
import { asError, loginError, request } from "./api";
import type { SignInRedirect } from "./types";

const PATH = "api/session/oidc";
const SAVED_PAGE = "ottla.page-before-sign-on";
const redirect_uri = location.origin + location.pathname;

export function reportLoginError(thrown: unknown): void {
  loginError.set(asError(thrown).message);
}

export async function beginSignOn(): Promise<void> {
  const { url } = await request<SignInRedirect>("POST", PATH, { redirect_uri });
  sessionStorage.setItem(SAVED_PAGE, location.hash);
  location.assign(url);
}

/** Starts the session, if the provider has redirected to this page. */
export async function completeSignOn(): Promise<void> {
  const parameters = Object.fromEntries(new URLSearchParams(location.search));
  if (!parameters.code && !parameters.error) return;
  // A code works once, so it must not stay in the history.
  history.replaceState(null, "", redirect_uri);
  location.replace(sessionStorage.getItem(SAVED_PAGE) || "#/");
  await request("PUT", PATH, { ...parameters, redirect_uri });
}
