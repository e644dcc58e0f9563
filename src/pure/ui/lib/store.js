// State that lives outside of components and re-renders those that use it.

import { useLayoutEffect, useState } from "./html.js";

/**
 * A value that is replaced as a whole, with subscribers.
 * @template Value
 */
export class Store {
  /** @type {Set<() => void>} */
  #listeners = new Set();

  /** @param {Value} value */
  constructor(value) {
    this.value = value;
  }

  /** @param {Value} value */
  set(value) {
    this.value = value;
    for (const listener of [...this.#listeners]) listener();
  }

  /**
   * Calls the listener after each change, until the returned function is called.
   * @param {() => void} listener
   */
  subscribe(listener) {
    this.#listeners.add(listener);
    return () => { this.#listeners.delete(listener); };
  }
}

/**
 * Returns the value of a store, and renders the component again when it changes.
 * @template Value
 * @param {Store<Value>} store
 */
export function useStore(store) {
  const [, setRendered] = useState(store.value);
  useLayoutEffect(() => {
    const update = () => setRendered(() => store.value);
    update();
    return store.subscribe(update);
  }, [store]);
  return store.value;
}
