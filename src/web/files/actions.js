// The forms that change something. They are hidden unless the broker allows actions to this visitor.

import { session } from "./account.js";
import { to } from "./address.js";
import { Failure, post } from "./api.js";
import { field, form, h, problems, select, show, state } from "./dom.js";
import { table } from "./table.js";

export const ROLES = /** @type {const} */ (["key", "value"]);
const FORMS = { automatic: "automatic (schema)", raw: "raw text", int32: "int32", int64: "int64" };

/**
 * A folded form. While its request is on the way, it cannot be sent again.
 * @param {string} title
 * @param {(values: Record<string, string>) => Promise<import("./dom.js").Child[]>} submit Returns what to show as the result.
 * @param {import("./dom.js").Child[]} controls
 */
export function action(title, submit, ...controls) {
  const result = h("div", { role: "status" });
  const send = guarded(result, submit);
  const inputs = form(send, ...controls);
  // A preview must not stand beside other choices than its own.
  inputs.addEventListener("input", () => show(result));
  const element = h("details", { class: "action", name: "action", hidden: true }, h("summary", {}, title), inputs, result);
  return { element, result, draw: () => (element.hidden = !session.access?.actions) };
}

/** @param {HTMLElement} result @param {(values: Record<string, string>) => Promise<import("./dom.js").Child[]>} submit */
function guarded(result, submit) {
  let isBusy = false;
  return async (/** @type {Record<string, string>} */ values) => {
    if (isBusy) return;
    isBusy = true;
    result.append(h("progress", { "aria-label": "waiting for the cluster" }));
    const failed = (/** @type {Error} */ error) => [problems([error.message, ...(error instanceof Failure ? error.help : [])])];
    const children = await (async () => submit(values))().catch(failed);
    result.replaceChildren(h("div", {}, children));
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
    return [name.trim(), value];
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
    return [h("p", {}, state(true, `written to partition ${stored.partition} at offset ${stored.offset}${schemas}`))];
  };
  const schemaFields = ROLES.flatMap((role) => [
    field(`Subject of the ${role}`, h("input", { name: `${role}_subject`, placeholder: `${topic}-${role}` })),
    field(`Protobuf message of the ${role}`, h("input", { name: `${role}_message`, placeholder: "the one that fits" })),
  ]);
  const writeAs = { key: select("key_as", FORMS), value: select("value_as", FORMS) };
  const chosenByUser = new Set();
  for (const role of ROLES) writeAs[role].addEventListener("change", () => chosenByUser.add(role));

  const produce = action(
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
    draw: () => (produce.element.hidden = !session.access?.actions || isMirror()),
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

/** @param {number} records */
function effect(records) {
  return records === 0 ? "none" : records > 0 ? `skips ${records}` : `reads ${-records} again`;
}

/** @param {string} group */
export function resetAction(group) {
  const topics = h("select", { name: "topic", required: true });
  const preview = async (/** @type {Record<string, string>} */ values) => {
    const moves = await post("preview", { group, topic: values.topic, to: values.to?.trim(), partition: numberOrNull(values.partition) });
    const commit = async () => [
      h("p", {}, state(true, "the offsets are reset")),
      table("New offsets", MOVES, await post("reset", { group, moves })),
    ];
    return [table("Preview", MOVES, moves), form(guarded(reset.result, commit), h("button", {}, "Commit these offsets"))];
  };
  const reset = action(
    "Reset offsets",
    preview,
    field("Topic", topics),
    field("Only partition", h("input", { type: "number", name: "partition", min: 0, placeholder: "all" })),
    field("To offset or time", h("input", { name: "to", required: true, placeholder: "start, end, 42, 10m" })),
    h("button", {}, "Preview"),
  );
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
