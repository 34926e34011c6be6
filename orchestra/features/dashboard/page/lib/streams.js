/** Keeps streams open through failures. They are WebSockets: a browser has only six other connections. */

import { useLayoutEffect, useState } from "preact/hooks";
import { ApiError, call, hasCode, openSocket } from "./api.js";
import { isVisible, pause, RETRY_MS, RETRY_MS_MAX, rightsChanges } from "./signals.js";

const UNWATCHED_MS = 10_000;
export const AS_TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1";

/**
 * Passes each message of a WebSocket to `take`, and resolves when it closes. It rejects with what `take`
 * throws. With `silenceMs` it also ends when nothing comes for that long, as from a frozen master.
 * @param {WebSocket} socket
 * @param {AbortSignal} signal
 * @param {(data: Json) => void} take
 * @param {number} [silenceMs]
 * @returns {Promise<boolean>} whether the master has closed it in the orderly way
 */
export function readSocket(socket, signal, take, silenceMs = 0) {
  return new Promise((resolve, reject) => {
    const watch = () => (silenceMs ? setTimeout(giveUp, silenceMs) : 0);
    const end = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", giveUp);
      socket.onmessage = socket.onclose = null;
      socket.close();
    };
    const giveUp = () => {
      end();
      resolve(false);
    };
    let timer = watch();
    signal.addEventListener("abort", giveUp);
    socket.onclose = (event) => {
      end();
      resolve(event.code === 1000);
    };
    socket.onmessage = (event) => {
      clearTimeout(timer);
      timer = watch();
      try {
        take(event.data);
      } catch (error) {
        end();
        reject(error);
      }
    };
    if (signal.aborted) giveUp();
  });
}

/**
 * Runs `attempt` again and again while the page is visible, and returns the last value that it has shown.
 * `error` is why the last attempt has failed, until one shows a value. A new `key` starts a new stream.
 * @template T
 * @param {(show: (value: T) => void, signal: AbortSignal) => Promise<unknown>} attempt
 * @param {string} key
 * @param {boolean} [keepsValue] whether the value of the last key stays until the new one has its own
 * @returns {{ value?: T, error?: Error }}
 */
export function useStream(attempt, key, keepsValue = false) {
  const [state, setState] = useState(/** @type {{ key?: string, value?: T, error?: Error }} */ ({}));
  const visible = isVisible.use();
  // This effect runs before the first paint, so that the answer is on its way meanwhile.
  useLayoutEffect(() => {
    if (!visible) return;
    const stop = new AbortController();
    let delayMs = RETRY_MS;
    /** @param {T} value */
    const show = (value) => stop.signal.aborted || setState({ key, value });
    let isDenied = false;
    const run = async () => {
      clearTimeout(timer);
      isDenied = false;
      const began = performance.now();
      const error = await attempt(show, stop.signal).then(
        () => undefined,
        (/** @type {Error} */ failure) => failure,
      );
      if (stop.signal.aborted) return;
      isDenied = hasCode(error, 403);
      const isPassing = error instanceof ApiError && error.isPassing;
      // What is shown stays through a failure that passes, but not once the right to it is gone.
      if (error)
        setState((last) => ({ key, error, value: isPassing && last.key === key ? last.value : undefined }));
      delayMs = performance.now() - began > RETRY_MS_MAX ? RETRY_MS : Math.min(2 * delayMs, RETRY_MS_MAX);
      timer = setTimeout(run, error && !isPassing ? 5 * RETRY_MS_MAX : delayMs);
    };
    let timer = 0;
    run();
    const unsubscribe = rightsChanges.subscribe(() => isDenied && run());
    return () => {
      unsubscribe();
      stop.abort();
      clearTimeout(timer);
    };
  }, [key, visible]);
  return state.key === key || keepsValue ? state : {};
}

/**
 * Passes on the events of a watch until it ends. Some kinds cannot be watched, and some users may not watch:
 * then it waits a while, after which its caller reads again.
 * @param {string} path
 * @param {Query} query
 * @param {AbortSignal} signal
 * @param {(event: { type: string, object: Json }) => void} take
 */
async function watchOrWait(path, query, signal, take) {
  const socket = openSocket(path, { ...query, watch: true }, "json");
  let hasOpened = false;
  socket.onopen = () => {
    hasOpened = true;
  };
  await readSocket(socket, signal, (data) => take(JSON.parse(data)));
  if (!hasOpened) await pause(UNWATCHED_MS, signal);
}

/** @param {Pick<Metadata, "namespace" | "name">} metadata */
export function keyOf({ namespace, name }) {
  return namespace ? `${namespace}/${name}` : name;
}

/**
 * @typedef {object} Page
 * @property {ApiObject[]} items in the order of their keys; a table's item has its metadata, `cells` and `receivedMs`
 * @property {Column[]} columns
 * @property {string} lastKey the key after which the next page begins, or "" if there is none
 * @property {number} [remaining] how many objects follow, if the master has counted them
 */

/**
 * Follows one page of a list. The master sends no change of an object outside of it.
 * @param {string} path
 * @param {Query} query selectors, and `keyAfter` for a later page
 * @param {{ limit?: number, asTable?: boolean, keepsValue?: boolean }} [options]
 */
export function useList(path, query, { limit = 100, asTable = false, keepsValue = false } = {}) {
  const accept = asTable ? AS_TABLE : undefined;
  /** @type {(answer: Json) => ApiObject[]} */
  const rowsOf = (table) =>
    (table.rows ?? []).map((/** @type {Json} */ row) => ({
      ...row.object,
      cells: row.cells,
      receivedMs: Date.now(),
    }));

  /** @type {(show: (page: Page) => void, signal: AbortSignal) => Promise<void>} */
  const follow = async (show, signal) => {
    const list = await call(path, { query: { ...query, limit }, accept, signal });
    /** @type {ApiObject[]} */
    const first = asTable ? rowsOf(list) : list.items;
    const items = new Map(first.map((item) => [keyOf(item.metadata), item]));
    const lastKey = (list.metadata.continue && [...items.keys()].at(-1)) || "";
    const rest = {
      columns: list.columnDefinitions ?? [],
      lastKey,
      remaining: list.metadata.remainingItemCount,
    };
    const publish = () =>
      show({ ...rest, items: [...items.keys()].sort().flatMap((key) => items.get(key) ?? []) });
    publish();
    const { resourceVersion } = list.metadata;
    // A table's cells hold rounded ages, so its watch ends each minute and it is listed again.
    const watch = {
      ...query,
      resourceVersion,
      keyUpTo: lastKey,
      accept,
      timeoutSeconds: asTable && 60,
    };
    let frame = 0;
    await watchOrWait(path, watch, signal, ({ type, object }) => {
      if (type === "ERROR") throw new ApiError(object);
      for (const item of asTable ? rowsOf(object) : [object]) {
        if (type === "DELETED") items.delete(keyOf(item.metadata));
        else items.set(keyOf(item.metadata), item);
      }
      const hasDrifted = items.size > 2 * limit || (lastKey && items.size < limit / 2);
      if (hasDrifted) throw new ApiError({ code: 410, message: "the page has other objects now" });
      cancelAnimationFrame(frame);
      frame = requestAnimationFrame(publish);
    }).catch((error) => {
      if (!hasCode(error, 410)) throw error;
    });
  };
  return useStream(follow, JSON.stringify([path, query, limit, asTable]), keepsValue);
}

/**
 * Follows one object. Its value is null while it does not exist.
 * @param {string} collection the path of its list
 * @param {string} name
 */
export function useObject(collection, name) {
  /** @type {(show: (object: ApiObject | null) => void, signal: AbortSignal) => Promise<void>} */
  const follow = async (show, signal) => {
    show(
      await call(`${collection}/${encodeURIComponent(name)}`, { signal }).catch((error) => {
        if (hasCode(error, 404)) return null;
        throw error;
      }),
    );
    const fieldSelector = `metadata.name=${name.replace(/[\\,=]/g, "\\$&")}`;
    await watchOrWait(collection, { fieldSelector }, signal, ({ type, object }) => {
      if (type !== "ERROR") show(type === "DELETED" ? null : object);
    });
  };
  return useStream(follow, `${collection}/${name}`);
}
