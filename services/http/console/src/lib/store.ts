// State that several components share.
import { useLayoutEffect, useState } from "preact/hooks";

export class Store<T> {
  readonly listeners = new Set<() => void>();
  constructor(public value: T) {}

  set(value: T): void {
    this.value = value;
    for (const listener of this.listeners) listener();
  }
}

export function useStore<T>(store: Store<T>): T {
  const [, setSeen] = useState(store.value);
  useLayoutEffect(() => {
    const listener = () => setSeen(store.value);
    store.listeners.add(listener);
    return () => void store.listeners.delete(listener);
  }, [store]);
  return store.value;
}

/** A store that is kept in the browser. Where storage is blocked, it lasts until a reload. */
export function persistent<T>(name: string, initial: T): Store<T> {
  const [key, store] = [`ottla.${name}`, new Store(initial)];
  try {
    const read = () => JSON.parse(localStorage.getItem(key) ?? "null") ?? initial;
    store.value = read();
    store.listeners.add(() => localStorage.setItem(key, JSON.stringify(store.value)));
    addEventListener("storage", (event) => event.key === key && store.set(read()));
  } catch (error) {
    console.warn(`cannot read ${key}`, error);
  }
  return store;
}
