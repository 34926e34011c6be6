/** A question before a change. The browser's own dialog keeps the focus inside, and closes at Escape. */

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { tags } from "../lib/dom.js";
import { action, failure } from "./bits.js";

const { button, dialog, div, form, h2 } = tags;

/**
 * It closes once `confirm` has succeeded, and otherwise shows the error.
 * @param {object} props
 * @param {string} props.title
 * @param {string} props.verb the text of the button that confirms
 * @param {((signal: AbortSignal) => Promise<unknown>) | false} props.confirm false while it cannot be confirmed
 * @param {() => void} props.onClose
 * @param {boolean} [props.isDangerous]
 * @param {boolean} [props.staysOpen] whether it has a result to show after `confirm`
 * @param {string} [props.stopVerb] the text of the closing button while `confirm` runs
 * @param {Child} [props.children]
 */
export function Dialog({ title, verb, confirm, onClose, isDangerous, staysOpen, stopVerb, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [stop] = useState(() => new AbortController());
  const [state, setState] = useState(
    /** @type {{ isBusy?: boolean, isDone?: boolean, error?: Error }} */ ({}),
  );
  useLayoutEffect(() => {
    element.current?.showModal();
    return () => stop.abort();
  }, []);
  const close = () => element.current?.close();
  /** @param {SubmitEvent} event */
  const onSubmit = async (event) => {
    event.preventDefault();
    if (!confirm || state.isBusy || state.isDone) return;
    setState({ isBusy: true });
    try {
      await confirm(stop.signal);
      if (staysOpen) setState({ isDone: true });
      else close();
    } catch (error) {
      setState({ error: /** @type {Error} */ (error) });
    }
  };
  const look = isDangerous ? "danger" : "primary";
  return dialog(
    { ref: element, "aria-label": title, onClose },
    form(
      { onSubmit },
      h2(null, title),
      children,
      failure(state.error),
      div(
        { class: "buttons" },
        action(state.isDone ? "Close" : (state.isBusy && stopVerb) || "Cancel", close),
        state.isDone || button({ type: "submit", class: look, disabled: !confirm || state.isBusy }, verb),
      ),
    ),
  );
}
