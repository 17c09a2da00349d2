// The state of a view is in the URL's fragment, so every view is a link under any prefix.
import { Store, useStore } from "./store";

export type Params = Record<string, string>;
export interface Route {
  path: string[];
  params: Params;
}

/** A template whose values each become one segment or parameter, whatever they contain. */
export function url(parts: TemplateStringsArray, ...values: (string | number)[]): string {
  return String.raw(parts, ...values.map(encodeURIComponent));
}

/** A query string without the empty values. */
export function query(params: Params): string {
  const text = new URLSearchParams(Object.entries(params).filter(([, value]) => value)).toString();
  return text && `?${text}`;
}

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function parse(): Route {
  const [path = "", ...search] = location.hash.slice(2).split("?");
  return {
    path: path.split("/").map(decode),
    params: Object.fromEntries(new URLSearchParams(search.join("?"))),
  };
}

export const route = new Store(parse());
addEventListener("hashchange", () => route.set(parse()));

export function navigate(link: string): void {
  location.hash = link;
}

export function withParams(params: Params): string {
  return (location.hash.split("?")[0] || "#/") + query(params);
}

/** Changes parameters without a new entry in the browser's history. */
export function setParams(changes: Params): void {
  history.replaceState(null, "", withParams({ ...route.value.params, ...changes }));
  route.set(parse());
}

export function useParams(): Params {
  return useStore(route).params;
}
