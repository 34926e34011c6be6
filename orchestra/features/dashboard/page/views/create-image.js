/** The form that deploys an image, with a port, a host name, variables and a volume. It shows its manifest. */

import { h } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { EMPTY_FORM, nameOf, objectsOf, problemsOf } from "../lib/application.js";
import { FieldConflict, planChanges, write } from "../lib/deploying.js";
import { tags } from "../lib/dom.js";
import { handOver, useDraft } from "../lib/drafts.js";
import { yamlOf } from "../lib/manifests.js";
import { href, objectHref, route } from "../lib/routes.js";
import { useLoad, useSettled } from "../lib/signals.js";
import { action, checkbox, failure, icon } from "../parts/bits.js";
import { CodeEditor } from "../parts/code-editor.js";
import { textField, VERBATIM } from "../parts/field.js";

const { button, div, fieldset, form: formTag, h2, input, legend, p, section, span } = tags;

/** @typedef {import("../lib/application.js").Form} Form */
/** @typedef {Form["variables"]} Variables */

const VARIABLES_MAX = 200;
const NEW_VARIABLE = { name: "", value: "", isSecret: false };

/**
 * Reads pasted lines of the form NAME=value, as a .env file has them. Returns nothing for any other text.
 * @param {string} text
 * @returns {Variables | undefined}
 */
function pastedVariables(text) {
  const lines = text.split(/\r?\n/).map((line) => line.trim());
  const found = lines
    .filter((line) => line && !line.startsWith("#"))
    .map((line) => /^(?:export +)?([\w.-]+)=(["']?)(.*)\2$/.exec(line));
  if (!found.length || found.length > VARIABLES_MAX || found.includes(null)) return undefined;
  return found.map((match) => ({ name: match?.[1] ?? "", value: match?.[3] ?? "", isSecret: false }));
}

/**
 * @param {object} props
 * @param {Variables} props.variables
 * @param {(variables: Variables) => void} props.onChange
 * @param {import("../lib/application.js").Problems} props.problems
 */
function VariableRows({ variables, onChange, problems }) {
  // The id of the element that gets the focus, because a row was added or removed.
  const [focus, setFocus] = useState({ id: "" });
  useLayoutEffect(() => document.getElementById(focus.id)?.focus(), [focus]);
  /** @type {(variable: Variables[number], index: number) => Child} */
  const row = (variable, index) => {
    const id = `variable-${index}`;
    /** @param {Partial<Variables[number]>} fields */
    const change = (fields) => onChange(variables.with(index, { ...variable, ...fields }));
    /** @param {ClipboardEvent} event */
    const onPaste = (event) => {
      const pasted =
        !variable.name && !variable.value && pastedVariables(event.clipboardData?.getData("text") ?? "");
      if (!pasted) return;
      event.preventDefault();
      onChange(variables.toSpliced(index, 1, ...pasted));
    };
    const remove = () => {
      onChange(variables.toSpliced(index, 1));
      setFocus({ id: "add-variable" });
    };
    return div(
      { class: "variable", role: "group", "aria-label": `Variable ${index + 1}` },
      input({
        ...VERBATIM,
        id,
        "aria-label": "Name",
        "aria-invalid": Boolean(problems[id]),
        "aria-describedby": `${id}-note`,
        placeholder: "NAME",
        value: variable.name,
        onInput: (event) => change({ name: event.currentTarget.value }),
        onPaste,
      }),
      input({
        ...VERBATIM,
        "aria-label": "Value",
        placeholder: "value",
        value: variable.value,
        onInput: (event) => change({ value: event.currentTarget.value }),
      }),
      checkbox("Secret", variable.isSecret, (isSecret) => change({ isSecret })),
      button({ type: "button", class: "plain", "aria-label": "Remove", onClick: remove }, icon("FAILED")),
      p({ id: `${id}-note`, class: "note problem", "aria-live": "polite" }, problems[id]),
    );
  };
  const add = () => {
    onChange([...variables, NEW_VARIABLE]);
    setFocus({ id: `variable-${variables.length}` });
  };
  return fieldset(
    null,
    legend(null, "Variables"),
    variables.map(row),
    div(
      { class: "buttons" },
      button(
        { id: "add-variable", type: "button", disabled: variables.length >= VARIABLES_MAX, onClick: add },
        icon("plus"),
        "Add a variable",
      ),
      variables.length > 0 &&
        span({ class: "note" }, "To add several at once, paste NAME=value lines into an empty NAME field."),
    ),
  );
}

/** @param {import("../lib/deploying.js").Change[]} changes */
function leftoverNotice(changes) {
  const words = {
    keep: "is reused, and keeps its size and its data",
    replace: "is replaced",
    delete: "is deleted",
  };
  const sentences = changes.flatMap(({ verb, object }) =>
    verb === "create" ? [] : [`The ${object.kind} ${object.metadata.name} ${words[verb]}.`],
  );
  return (
    sentences.length > 0 &&
    p({ class: "notice BUSY", role: "status" }, `This name was deployed before. ${sentences.join(" ")}`)
  );
}

export function ImageTab() {
  const namespace = route.use().namespace || "default";
  const [{ text: draft }, setDraft] = useDraft("image", JSON.stringify(EMPTY_FORM));
  /** @type {Form} */
  const form = JSON.parse(draft);
  const name = nameOf(form);
  const [attempt, setAttempt] = useState(
    /** @type {{ isTried?: boolean, isBusy?: boolean, error?: Error }} */ ({}),
  );
  useEffect(() => setAttempt(({ isTried }) => ({ isTried })), [draft, namespace]);

  const ownProblems = problemsOf(form);
  const isValid = !Object.keys(ownProblems).length;
  const settled = useSettled(draft, 600);
  const isReady = isValid && settled === draft;
  const plan = useLoad(
    async () => (isReady ? planChanges(form, namespace, name) : undefined),
    `${namespace}/${isReady}/${draft}`,
  );
  const error = attempt.error ?? plan.error;
  // A field is marked only if it was also wrong at the last pause, so that half a word is no mistake.
  const before = problemsOf(JSON.parse(settled));
  const problems = Object.fromEntries(
    Object.entries(ownProblems).filter(
      ([id]) => attempt.isTried || (before[id] && (id !== "image" || form.image)),
    ),
  );
  if (error instanceof FieldConflict) problems[error.field] = error.message;

  /** @param {SubmitEvent} event */
  const onSubmit = async (event) => {
    event.preventDefault();
    if (attempt.isBusy) return;
    setAttempt({ isTried: true, isBusy: isValid });
    if (!isValid) return [...document.querySelectorAll("input")].find(({ id }) => ownProblems[id])?.focus();
    try {
      await write(await planChanges(form, namespace, name));
      setDraft();
      location.assign(objectHref({ group: "apps", kind: "Deployment", namespace, name }));
    } catch (error) {
      setAttempt({ isTried: true, error: /** @type {Error} */ (error) });
      if (error instanceof FieldConflict) document.getElementById(error.field)?.focus();
    }
  };

  const planned = plan.value?.filter(({ verb }) => verb !== "delete").map(({ object }) => object);
  const wanted = objectsOf(form, namespace).flatMap(({ body, ...head }) =>
    body ? [{ ...head, ...body }] : [],
  );
  // The Deployment is what a reader looks for first.
  const manifest = isValid ? (planned ?? wanted).toReversed().map(yamlOf).join("---\n") : "";
  const editAsManifest = () => {
    handOver("manifests", manifest);
    location.assign(href(["create", "manifests"]));
  };

  /** @type {(id: Exclude<keyof Form, "variables">, title: string, more: Partial<Parameters<typeof textField>[0]>) => Child} */
  const field = (id, title, more) => {
    const onChange = (/** @type {string} */ value) => setDraft(JSON.stringify({ ...form, [id]: value }));
    return textField({ id, title, value: form[id], problem: problems[id], onChange, ...more });
  };
  return div(
    { class: "halves" },
    formTag(
      { class: "card form", "aria-label": "Deploy an image", noValidate: true, onSubmit },
      div(
        { class: "pair" },
        field("image", "Image", {
          placeholder: "nginx:1.27",
          hint: "From a registry, or uploaded with orchestra push.",
        }),
        field("name", "Name", { placeholder: name, hint: `In the namespace ${namespace}.` }),
      ),
      div(
        { class: "pair" },
        field("host", "Host name", {
          placeholder: "app.example.org",
          inputMode: "url",
          hint: "Optional. Serves the application over HTTPS. For a public host name, deploying accepts the certificate authority's terms of service.",
        }),
        field("port", "Port", { inputMode: "numeric", hint: "Optional. The container's TCP port." }),
      ),
      div(
        { class: "pair" },
        field("mountPath", "Volume path", {
          placeholder: "/data",
          hint: "Optional. Files in this directory survive updates. An update then stops the old container before it starts the new one.",
        }),
        field("size", "Volume size in GiB", { inputMode: "decimal" }),
      ),
      h(VariableRows, {
        variables: form.variables,
        problems,
        onChange: (variables) => setDraft(JSON.stringify({ ...form, variables })),
      }),
      plan.value && leftoverNotice(plan.value),
      error instanceof FieldConflict ? null : failure(error),
      div(
        { class: "buttons last" },
        button({ type: "submit", class: "primary", disabled: attempt.isBusy }, "Deploy"),
      ),
    ),
    section(
      { class: "preview", "aria-label": "Preview" },
      div(
        { class: "section-head" },
        h2(null, "Manifest"),
        action("Edit as manifest", isValid && editAsManifest),
      ),
      manifest
        ? h(CodeEditor, { name: "Manifest", text: manifest })
        : p(
            { class: "empty" },
            `The manifest appears here once ${form.image ? "all fields are valid" : "you enter an image"}.`,
          ),
    ),
  );
}
