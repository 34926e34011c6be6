/** Follows the logs of several containers, and keeps their newest lines in the order of their times. */

import { ApiError, openSocket, send } from "./api.js";
import { PODS, pathOf } from "./kinds.js";
import { pause } from "./signals.js";
import { readSocket } from "./streams.js";

export const LINES_MAX = 10_000;
const LINE_CHARS_MAX = 4000;
const TAIL_LINES = 500;

/** @typedef {{ namespace?: string, pod: string, container: string, isPrevious: boolean }} Source */
/** @typedef {{ id: number, time: string, source: Source, text: string }} Line */

/**
 * Returns a program's output without the sequences that would colour it or move the cursor on a terminal.
 * @param {string} text
 */
export function withoutEscapes(text) {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what it removes.
  return text.replace(/\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(\x07|\x1b\\)|[\0-\x08\x0b-\x1f\x7f]/g, "");
}

/** The lines of all sources. `onChange` is called at most ten times a second. */
export class Lines {
  /** @type {Line[]} */
  all = [];
  /** @type {Line[]} */
  #added = [];
  #count = 0;
  #timer = 0;

  /** @param {() => void} onChange */
  constructor(onChange) {
    this.onChange = onChange;
  }

  /**
   * @param {Source} source
   * @param {string} time
   * @param {string} text
   */
  add(source, time, text) {
    const cut = text.length > LINE_CHARS_MAX ? `${text.slice(0, LINE_CHARS_MAX)}…` : text;
    this.#added.push({ id: this.#count++, time, source, text: withoutEscapes(cut) });
    if (this.#added.length > 2 * LINES_MAX) this.#added.splice(0, LINES_MAX);
    this.#timer ||= setTimeout(() => this.#merge(), 100);
  }

  #merge() {
    const merged = [...this.all, ...this.#added];
    merged.sort((one, other) => (one.time < other.time ? -1 : Number(one.time > other.time)));
    [this.all, this.#added, this.#timer] = [merged.slice(-LINES_MAX), [], 0];
    this.onChange();
  }
}

/**
 * Follows one run of a container to its end. After a broken connection it goes on where it was.
 * @param {Source} source
 * @param {Lines} lines
 * @param {AbortSignal} signal
 */
export async function followLog(source, lines, signal) {
  const path = pathOf(PODS, source.namespace, source.pod, "log");
  const asked = { container: source.container, previous: source.isPrevious, timestamps: true };
  let last = "";
  for (;;) {
    const [decoder, seen] = [new TextDecoder(), last];
    let rest = "";
    /** @param {string} line */
    const take = (line) => {
      const [stamp = ""] = line.split(" ", 1);
      // Times compare as texts once all have nine digits after the point.
      const time = stamp.replace(/(?:\.(\d*))?Z$/, (_, digits = "") => `.${digits.padEnd(9, "0")}Z`);
      if (time <= seen) return;
      last = time;
      lines.add(source, time, line.slice(stamp.length + 1));
    };
    const query = { ...asked, follow: true, ...(last ? { sinceTime: last } : { tailLines: TAIL_LINES }) };
    const hasEnded = await readSocket(openSocket(path, query, "binary.k8s.io"), signal, (data) => {
      const whole = (rest + decoder.decode(data, { stream: true })).split("\n");
      rest = (whole.pop() ?? "").slice(0, 2 * LINE_CHARS_MAX);
      whole.forEach(take);
    });
    if (hasEnded) return rest ? take(rest) : undefined;
    await pause(1000, signal);
    // A WebSocket does not say why it has failed, and a request does.
    await send(path, { query: { ...asked, limitBytes: 1 }, signal }).catch((error) => {
      if (!(error instanceof ApiError && error.isPassing)) throw error;
    });
  }
}
