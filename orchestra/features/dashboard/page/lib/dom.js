/** A function for each element, so that views read as trees and their attributes have types. */

import { h } from "preact";

/** @typedef {{ [name: `data-${string}`]: string }} Data */

/**
 * @template {keyof import("preact").JSX.IntrinsicElements} Name
 * @typedef {(attributes: import("preact").JSX.IntrinsicElements[Name] & Data | null,
 *   ...children: Child[]) => import("preact").VNode} Tag
 */

/** Children become text nodes or elements, and never markup. */
export const tags = /** @type {{ [Name in keyof import("preact").JSX.IntrinsicElements]: Tag<Name> }} */ (
  new Proxy(
    {},
    {
      get:
        (_, name) =>
        (/** @type {Json} */ attributes, /** @type {Child[]} */ ...children) =>
          h(String(name), attributes, ...children),
    },
  )
);

/**
 * Joins the names of classes, and leaves out those whose condition has failed.
 * @param {(string | false | undefined)[]} names
 */
export function classes(...names) {
  return names.filter(Boolean).join(" ");
}
