// What the user may change on the current page. The server checks each request anyway.
import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Resource } from "./api";
import type { Rights } from "./types";

/** An operation on the cluster, or on the page's topic or group. */
export type Right = [keyof Rights, "Read" | "Write" | "Delete" | "Alter" | "AlterConfigs"];
export const ADMINISTER: Right = ["cluster", "Alter"];

export const PageRights = createContext<Resource<Rights>>({});

/** If the rights cannot be loaded, everything is offered. */
export function useRight(right?: Right): boolean {
  const { data, error } = useContext(PageRights);
  return !right || (data ? data[right[0]].includes(right[1]) : Boolean(error));
}
