// The forms that change something. They are hidden unless the broker allows actions to this visitor.

import { allows } from "./account.js";
import { to } from "./address.js";
import { Failure, post } from "./api.js";
import { field, form, h, problems, select, show, state } from "./dom.js";
import { timestamp } from "./format.js";
import { table } from "./table.js";

export const ROLES = /** @type {const} */ (["key", "value"]);
const FORMS = { automatic: "automatic (schema)", raw: "raw text", int32: "int32", int64: "int64" };
/** The same input again within this time is a double click. */
const DOUBLE_CLICK_MS = 500;

/** @typedef {import("./dom.js").Child} Child */
/** Sends the values of a form, and returns what to show as the result. @typedef {(values: Record<string, string>) => Promise<Child[]>} Submit */

/**
 * A folded form that changes something.
 * @param {keyof Actions} route
 * @param {string} title
 * @param {Submit} submit
 * @param {Child[]} controls
 */
export function action(route, title, submit, ...controls) {
  const result = resultArea();
  return folded(route, title, form(guarded(result, submit), ...controls), result);
}

function resultArea() {
  return h("div", { role: "status", tabindex: -1 });
}

function waiting() {
  return h("progress", { "aria-label": "waiting for the cluster" });
}

/** @param {keyof Actions} route @param {string} title @param {HTMLFormElement} inputs @param {HTMLElement} result */
function folded(route, title, inputs, result) {
  // A result must not stand beside other choices than its own.
  inputs.addEventListener("input", () => show(result));
  const element = h("details", { class: "action", name: "action", hidden: true }, h("summary", {}, title), inputs, result);
  return { element, result, draw: () => (element.hidden = !allows(route)) };
}

/** @param {unknown} error @param {string[]} more */
function failure(error, ...more) {
  return [problems([error instanceof Error ? error.message : String(error), ...more, ...(error instanceof Failure ? error.help : [])])];
}

/** Sends a form only once, however often it is submitted while its request is on the way. @param {HTMLElement} result @param {Submit} submit */
function guarded(result, submit) {
  let isBusy = false;
  let last = { input: "", at: 0 };
  const failed = (/** @type {unknown} */ error) => {
    if (!(error instanceof Failure && error.isInDoubt)) return failure(error);
    result.dispatchEvent(new Event("doubt", { bubbles: true }));
    return failure(error, "the action may have happened, or may still happen: check the reloaded view before you repeat it");
  };
  return async (/** @type {Record<string, string>} */ values) => {
    const sent = { input: JSON.stringify(values), at: performance.now() };
    if (isBusy || (sent.input === last.input && sent.at - last.at < DOUBLE_CLICK_MS)) return;
    [isBusy, last] = [true, sent];
    result.append(waiting());
    const children = await submit(values).catch(failed);
    result.replaceChildren(h("div", {}, children));
    // The button that had the focus may be gone, or disabled.
    if (document.activeElement?.matches("body, :disabled")) result.focus();
    isBusy = false;
  };
}

/** @param {string | undefined} text */
function numberOrNull(text) {
  return text ? Number(text) : null;
}

/** Lines of NAME=VALUE. @param {string} text */
function pairs(text = "") {
  const pair = (/** @type {string} */ line) => {
    const [, name, value] = /^([^=]+)=(.*)$/s.exec(line) ?? [];
    if (name === undefined) throw new Error(`"${line}" is not NAME=VALUE`);
    return [name.trim(), value?.trim()];
  };
  const lines = text.split(/\r?\n/).filter((line) => line.trim());
  return lines.map(pair);
}

/** @param {string} topic @param {() => void} done @param {() => boolean} isMirror A mirror refuses producers, so it has no form. */
export function produceAction(topic, done, isMirror) {
  const submit = async (/** @type {Record<string, string>} */ values) => {
    if (values.null && values.value) throw new Error("a record has a value or null, not both");
    const record = { key: values.key || null, value: values.null ? null : values.value, headers: pairs(values.headers) };
    const schema = (/** @type {string} */ role) => ({
      subject: values[`${role}_subject`]?.trim() || null,
      message: values[`${role}_message`]?.trim() || null,
    });
    const forms = { key_as: values.key_as, value_as: values.value_as, key_schema: schema("key"), value_schema: schema("value") };
    const stored = await post("produce", { topic, partition: numberOrNull(values.partition), ...record, ...forms });
    done();

    const encoded = ROLES.filter((role) => stored[`${role}_schema_id`]);
    const schemas = encoded.map((role) => `, the ${role} with schema ${stored[`${role}_schema_id`]}`).join("");
    const link = h("a", { href: to("topics", topic, stored.partition, stored.offset) }, "Show the record");
    return [h("p", { class: "links" }, state(true, `written to partition ${stored.partition} at offset ${stored.offset}${schemas}`), link)];
  };
  const schemaFields = ROLES.flatMap((role) => [
    field(`Subject of the ${role}`, h("input", { name: `${role}_subject`, placeholder: `${topic}-${role}` })),
    field(`Protobuf message of the ${role}`, h("input", { name: `${role}_message`, placeholder: "the one that fits" })),
  ]);
  const writeAs = { key: select("key_as", FORMS), value: select("value_as", FORMS) };
  const chosenByUser = new Set();
  for (const role of ROLES) writeAs[role].addEventListener("change", () => chosenByUser.add(role));

  const produce = action(
    "produce",
    "Produce a record",
    submit,
    field("Key", h("input", { name: "key", placeholder: "null" })),
    field("Write key as", writeAs.key),
    field("To partition", h("input", { type: "number", name: "partition", min: 0, placeholder: "by key" })),
    field("Value", h("textarea", { name: "value", rows: 3 })),
    field("Headers", h("textarea", { name: "headers", rows: 2, placeholder: "NAME=VALUE on each line" })),
    field("Write value as", writeAs.value),
    h("label", {}, h("input", { type: "checkbox", name: "null" }), "Null (a tombstone)"),
    h("button", {}, "Produce"),
    h("details", {}, h("summary", {}, "Other schemas"), schemaFields),
  );
  return {
    ...produce,
    draw: () => (produce.element.hidden = !allows("produce") || isMirror()),
    /** What is shown as a number must not be written back as text. @param {"key" | "value"} role @param {string} shownAs */
    suggestForm(role, shownAs) {
      if (!chosenByUser.has(role)) writeAs[role].value = shownAs in FORMS ? shownAs : "automatic";
    },
  };
}

export function createAction() {
  const submit = async (/** @type {Record<string, string>} */ values) => {
    const shape = { partitions: numberOrNull(values.partitions), replication_factor: numberOrNull(values.replicas) };
    const { name } = await post("create", { topic: values.name?.trim(), ...shape, configs: pairs(values.settings) });
    return [h("p", {}, state(true, "created "), h("a", { href: to("topics", name) }, name))];
  };
  return action(
    "create",
    "Create a topic",
    submit,
    field("Name", h("input", { name: "name", required: true, maxlength: 249 })),
    field("Partitions", h("input", { type: "number", name: "partitions", min: 1, max: 1e6, placeholder: "default" })),
    field("Replicas", h("input", { type: "number", name: "replicas", min: 1, max: 999, placeholder: "default" })),
    field("Settings", h("textarea", { name: "settings", rows: 2, placeholder: "NAME=VALUE on each line" })),
    h("button", {}, "Create"),
  );
}

/** @type {import("./table.js").Column<Move>[]} */
const MOVES = [
  { name: "Partition", value: (it) => it.partition },
  { name: "Before", value: (it) => it.before, unit: String },
  { name: "After", value: (it) => it.after, unit: String },
  { name: "Effect", value: ({ before, after }) => (before === null ? null : effect(after - before)) },
];

const OUTSIDE = "this offset is outside of a partition, whose nearer end is used instead; a time in milliseconds needs an @ before it";

/** @param {number} records */
function effect(records) {
  return records === 0 ? "none" : records > 0 ? `skips ${records}` : `reads ${-records} again`;
}

/** @param {string} group */
export function resetAction(group) {
  const topics = h("select", { name: "topic", required: true });
  const result = resultArea();
  const preview = async (/** @type {Record<string, string>} */ values) => {
    const target = { group, topic: values.topic, to: values.to?.trim(), partition: numberOrNull(values.partition) };
    const { moves, time_ms } = await post("preview", target);
    const commit = async () => [
      h("p", {}, state(true, "the offsets are reset")),
      table("New offsets", MOVES, await post("reset", { group, moves })),
    ];
    return [
      time_ms !== null && h("p", {}, `The group would read on from the first record of ${timestamp(time_ms)} or later.`),
      /^\d+$/.test(target.to ?? "") && moves.some(({ after }) => after !== Number(target.to)) && problems([OUTSIDE]),
      table("Preview", MOVES, moves),
      form(guarded(result, commit), h("button", {}, "Commit these offsets")),
    ];
  };
  // It counts the changes of the form too, so that a late preview of other choices is dropped.
  let asked = 0;
  const send = async (/** @type {Record<string, string>} */ values) => {
    const mine = ++asked;
    result.replaceChildren(waiting());
    const children = await preview(values).catch((error) => failure(error));
    if (mine === asked) result.replaceChildren(h("div", {}, children));
  };
  const inputs = form(
    send,
    field("Topic", topics),
    field("Only partition", h("input", { type: "number", name: "partition", min: 0, placeholder: "all" })),
    field("To offset or time (UTC)", h("input", { name: "to", required: true, placeholder: "start, end, 42, 10m" })),
    h("button", {}, "Preview"),
  );
  inputs.addEventListener("input", () => asked++);
  const reset = folded("reset", "Reset offsets", inputs, result);
  return {
    element: reset.element,
    /** @param {string[]} names The topics of the group. */
    draw(names) {
      reset.draw();
      const known = [...topics.options].map((option) => option.value);
      topics.append(...[...new Set(names)].filter((name) => !known.includes(name)).map((name) => h("option", {}, name)));
    },
  };
}
