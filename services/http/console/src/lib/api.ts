// Requests to the public HTTP API. Paths are relative to the page.
import { useEffect, useState } from "preact/hooks";
import { Store, useStore } from "./store";
import type { Session } from "./types";

const READ_TIMEOUT_MS = 45_000;
/** Data is marked as stale when its refresh has taken this long. */
const SLOW_MS = 15_000;
/** How soon a node that was unavailable is asked again. */
const RETRY_MS = 3000;

export const session = new Store<Session | undefined>(undefined);
/** Why the last login has failed, or its session has ended. */
export const loginError = new Store("");
const revision = new Store(0);

export class ApiError extends Error {
  /** `status` is 0 if there was no response. */
  constructor(
    message: string,
    readonly status = 0,
  ) {
    super(message);
  }
}

export function asError(error: unknown): ApiError {
  if (error instanceof ApiError) return error;
  return new ApiError(error instanceof Error ? error.message : String(error));
}

async function jsonOf(response: Response) {
  const text = await response.text();
  return text && response.headers.get("Content-Type")?.includes("json") && JSON.parse(text);
}

/** Returns once the headers of a successful response have arrived. */
export async function send(
  method: string,
  path: string,
  body?: unknown,
  signal?: AbortSignal,
): Promise<Response> {
  // A browser resolves such segments even if they are escaped, and would call another route.
  if (/^[^?]*\/\.{0,2}(\/|\?|$)/.test(path)) {
    throw new ApiError("a browser cannot address this name: use the command line", 400);
  }
  const response = await fetch(path, {
    method,
    signal,
    headers: { "X-Requested-With": "fetch", "Content-Type": "application/json" },
    body: body instanceof Blob ? body : JSON.stringify(body),
  }).catch(() => {
    const doubt = method === "GET" ? "" : "; the request may still have taken effect";
    throw new ApiError(`the node does not respond${doubt}`);
  });
  if (response.ok) return response;
  const json = await jsonOf(response);
  if (response.status === 401 && session.value?.principal) {
    loginError.set("Your session has ended: it has expired, or your password was changed.");
    session.set({ ...session.value, principal: null });
  }
  throw new ApiError(json?.message ?? `HTTP status ${response.status}`, response.status);
}

export async function request<T>(...what: Parameters<typeof send>): Promise<T> {
  return jsonOf(await send(...what));
}

/** Loads everything on the page again. */
export function refresh(): void {
  revision.set(revision.value + 1);
}

/** The last good response, and the error if a later request has failed. */
export interface Resource<T> {
  data?: T;
  loadedAt?: number;
  error?: ApiError;
}

/**
 * Loads `path`, and again `everyMs` after each response while the page is visible; 0 is never.
 * An unavailable node is asked again in any case, so that its error does not outlast the outage.
 */
export function useResource<T>(path: string | undefined, everyMs = 5000): Resource<T> {
  const [state, setState] = useState<Resource<T> & { path?: string }>({});
  const current = useStore(revision);
  useEffect(() => {
    if (!path) return;
    const left = new AbortController();
    let timer = 0;
    const update = (change: Resource<T>) => {
      if (!left.signal.aborted)
        setState((old) => ({ ...(old.path === path && old), ...change, path }));
    };
    const poll = () => {
      if (!document.hidden) void load();
      else document.addEventListener("visibilitychange", poll, { once: true, signal: left.signal });
    };
    const load = async () => {
      const slow = setTimeout(
        () => update({ error: new ApiError("still waiting for the cluster") }),
        SLOW_MS,
      );
      const timeout = AbortSignal.timeout(READ_TIMEOUT_MS);
      let wait = everyMs;
      try {
        const signal = AbortSignal.any([left.signal, timeout]);
        const data = await request<T>("GET", path, undefined, signal);
        update({ data, loadedAt: Date.now(), error: undefined });
      } catch (thrown) {
        const error = asError(thrown);
        update([403, 404].includes(error.status) ? { error, data: undefined } : { error });
        // The broker logs each denial.
        if (error.status === 403) return;
        if ([0, 502, 503].includes(error.status) && !timeout.aborted)
          wait = Math.min(everyMs || RETRY_MS, RETRY_MS);
      } finally {
        clearTimeout(slow);
      }
      if (wait && !left.signal.aborted) timer = window.setTimeout(poll, wait);
    };
    void load();
    return () => {
      left.abort();
      clearTimeout(timer);
    };
  }, [path, everyMs, current]);
  return state.path === path ? state : {};
}
