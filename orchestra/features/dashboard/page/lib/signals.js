/** Values that several views share, and hooks for what comes later. */

import { useEffect, useRef, useState } from "preact/hooks";

// A load that a new version has overtaken is repeated after this pause, because versions come in bursts.
const APART_MS = 250;
// The first and the longest pause before a failed load or stream is tried again.
export const RETRY_MS = 250;
export const RETRY_MS_MAX = 3000;

/**
 * A value whose readers are drawn again when it changes.
 * @template T
 */
export class Signal {
  /** @type {Set<() => void>} */
  #readers = new Set();

  /** @param {T} value */
  constructor(value) {
    this.value = value;
  }

  /** @param {T} value */
  set(value) {
    if (value === this.value) return;
    this.value = value;
    for (const reader of [...this.#readers]) reader();
  }

  /**
   * Calls `reader` at each change. Returns what ends that.
   * @param {() => void} reader
   */
  subscribe(reader) {
    this.#readers.add(reader);
    return () => void this.#readers.delete(reader);
  }

  /** Returns the value inside a component. */
  use() {
    const [, setSeen] = useState(() => this.value);
    useEffect(() => {
      const reader = () => setSeen(() => this.value);
      reader();
      return this.subscribe(reader);
    }, []);
    return this.value;
  }
}

/** Whether anybody can see the page. A hidden one asks the masters for nothing. */
export const isVisible = new Signal(!document.hidden);
document.addEventListener("visibilitychange", () => isVisible.set(!document.hidden));

/** How often the user's rights have changed. A denied load or stream is tried again at each change. */
export const rightsChanges = new Signal(0);

let aheadSeconds = 0;
const clock = new Signal(Date.now() / 1000);
setInterval(() => document.hidden || clock.set(now()), 1000);

/** Returns the masters' time in seconds, because this computer's clock may be wrong. */
export function now() {
  return Date.now() / 1000 + aheadSeconds;
}

/** @param {number} seconds the time that a master has just told */
export function setNow(seconds) {
  if (Math.abs(seconds - now()) > 2) aheadSeconds = seconds - Date.now() / 1000;
}

/** Returns `now()`, and draws the component again each second. */
export function useNow() {
  clock.use();
  return now();
}

/**
 * Returns the latest result of `load`, which runs again when `key` changes.
 * With `everyMs` it is repeated while the page is visible. A new `version` also repeats it, and leaves the
 * last result in place meanwhile. So does a failure that passes, such as a master's restart.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {string} key
 * @param {{ everyMs?: number, version?: string }} [options]
 * @returns {{ value?: T, error?: Error }}
 */
export function useLoad(load, key, { everyMs = 0, version = "" } = {}) {
  const [state, setState] = useState(/** @type {{ key?: string, value?: T, error?: Error }} */ ({}));
  const isWanted = isVisible.use() || !everyMs;
  const latest = useRef({ load, version, hurry: () => {} });
  Object.assign(latest.current, { load, version });
  useEffect(() => {
    if (!isWanted) return;
    const stop = new AbortController();
    let timer = 0;
    let isRunning = false;
    let retryMs = 0;
    let isDenied = false;
    const run = async () => {
      if (retryMs && document.hidden) {
        timer = setTimeout(run, RETRY_MS_MAX);
        return;
      }
      const loaded = latest.current.version;
      [isRunning, timer] = [true, 0];
      const outcome = await latest.current.load(stop.signal).then(
        (value) => ({ value, error: undefined }),
        (error) => ({ error }),
      );
      isRunning = false;
      if (stop.signal.aborted) return;
      setState((before) => ({ ...(before.key === key && before), key, ...outcome }));
      isDenied = outcome.error?.code === 403;
      // A master's own defect, which has the code 500, would only be repeated.
      const isPassing = outcome.error?.isPassing && outcome.error.code !== 500;
      retryMs = isPassing ? Math.min(2 * retryMs || RETRY_MS, RETRY_MS_MAX) : 0;
      const delayMs = loaded === latest.current.version ? retryMs || everyMs : APART_MS;
      if (delayMs) timer = setTimeout(run, delayMs);
    };
    latest.current.hurry = () => {
      if (isRunning || stop.signal.aborted) return;
      clearTimeout(timer);
      run();
    };
    run();
    const unsubscribe = rightsChanges.subscribe(() => isDenied && latest.current.hurry());
    return () => {
      unsubscribe();
      stop.abort();
      clearTimeout(timer);
    };
  }, [key, everyMs, isWanted]);
  useEffect(() => latest.current.hurry(), [version]);
  return state.key === key ? state : {};
}

/**
 * Returns a value once it has stayed the same for a while, such as the text of a search.
 * @template T
 * @param {T} value
 * @param {number} delayMs
 */
export function useSettled(value, delayMs) {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), delayMs);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}

/**
 * Waits, and rejects if the signal aborts meanwhile.
 * @param {number} ms
 * @param {AbortSignal} signal
 */
export async function pause(ms, signal) {
  await new Promise((done) => setTimeout(done, ms));
  signal.throwIfAborted();
}
