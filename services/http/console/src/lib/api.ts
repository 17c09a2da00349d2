// Requests to the public HTTP API. Paths are relative to the page.
import { useEffect, useState } from "preact/hooks";
import { Store, useStore } from "./store";
import type { Session } from "./types";

const READ_TIMEOUT_MS = 45_000;
/** Data is marked as stale when its refresh has taken this long. */
const SLOW_MS = 15_000;

export const session = new Store<Session | undefined>(undefined);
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

export async function request<T>(
  method: string,
  path: string,
  body?: unknown,
  signal?: AbortSignal,
): Promise<T> {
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
  const text = await response.text();
  const json = text && response.headers.get("Content-Type")?.includes("json") && JSON.parse(text);
  if (response.ok) return json;
  if (response.status === 401 && session.value) session.set({ ...session.value, principal: null });
  throw new ApiError(json?.message ?? `HTTP status ${response.status}`, response.status);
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

/** Loads `path`, and again `everyMs` after each response while the page is visible; 0 is never. */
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
      try {
        const signal = AbortSignal.any([left.signal, AbortSignal.timeout(READ_TIMEOUT_MS)]);
        const data = await request<T>("GET", path, undefined, signal);
        update({ data, loadedAt: Date.now(), error: undefined });
      } catch (thrown) {
        const error = asError(thrown);
        update([403, 404].includes(error.status) ? { error, data: undefined } : { error });
        // The broker logs each denial.
        if (error.status === 403) return;
      } finally {
        clearTimeout(slow);
      }
      if (everyMs && !left.signal.aborted) timer = window.setTimeout(poll, everyMs);
    };
    void load();
    return () => {
      left.abort();
      clearTimeout(timer);
    };
  }, [path, everyMs, current]);
  return state.path === path ? state : {};
}
