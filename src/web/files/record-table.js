// Records as a table. Each row shows the beginning of a record, and expands to all of it.

import { address, here, to } from "./address.js";
import { h, state } from "./dom.js";
import { beginning, content, formOf, timestamp, whole } from "./format.js";

/**
 * How keys and values are shown.
 * @typedef {object} Forms
 * @property {string | null} chosen The user's choice for all records.
 * @property {string} key "int32" or "int64" if all keys are such integers, else "text".
 * @property {string} value The same for the values.
 */

/**
 * A key, a value or the value of a header, with the form in which it is shown.
 * @typedef {{ data: Bytes, form: string, note?: string, error?: string }} Part
 */

const HEADINGS = ["Time (UTC)", "Partition", "Offset", "Key", "Value"];
/** @type {Record<string, string>} */
const TRANSACTIONS = { aborted: "aborted", open: "in an open transaction" };
/** How long a button says that it has copied. */
const COPIED_MS = 2_000;

export class RecordTable {
  /** The texts for the buttons that copy, by their `data-copy`. @type {Map<string, () => string>} */
  #copies = new Map();

  /**
   * @param {string} topic
   * @param {HTMLElement} container Gets the table. It handles the clicks, because `show` keeps no listeners.
   * @param {boolean} beginsExpanded
   */
  constructor(topic, container, beginsExpanded = false) {
    this.topic = topic;
    this.beginsExpanded = beginsExpanded;
    container.addEventListener("click", ({ target }) => {
      if (!(target instanceof HTMLElement)) return;

      const text = this.#copies.get(target.dataset.copy ?? "");
      if (text) return void copy(text(), target);

      const id = target.closest("tr")?.dataset.record;
      const isSelecting = !target.closest("button") && getSelection()?.isCollapsed === false;
      if (!id || isSelecting) return;
      const ids = toggled();
      if (!ids.delete(id)) ids.add(id);
      location.replace(here({ expanded: [...ids].join() }));
    });
  }

  /** @param {KafkaRecord} record */
  isExpanded(record) {
    return toggled().has(idOf(record)) !== this.beginsExpanded;
  }

  /** @param {KafkaRecord[]} records @param {Forms} forms */
  element(records, forms) {
    this.#copies.clear();
    if (records.length === 0) return null;

    const headings = HEADINGS.map((name) => h("th", { class: (name === "Partition" || name === "Offset") && "number" }, name));
    const rows = records.flatMap((record) => {
      const name = `partition ${record.partition}, offset ${record.offset}`;
      const isExpanded = this.isExpanded(record);
      return [row(record, forms, name, isExpanded), ...(isExpanded ? [this.#details(record, forms, name)] : [])];
    });
    const table = h("table", { class: "records", "aria-label": "Records" }, h("thead", {}, h("tr", {}, headings)), h("tbody", {}, rows));
    return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Records" }, table);
  }

  /** @param {KafkaRecord} record @param {Forms} forms @param {string} title */
  #details(record, forms, title) {
    const section = (/** @type {string} */ name, /** @type {() => string} */ text, /** @type {import("./dom.js").Child[]} */ body) => {
      const label = `Copy the ${name.toLowerCase()} of ${title}`;
      this.#copies.set(label, text);
      const button = h("button", { type: "button", class: "small", "data-copy": label, title: label }, "Copy");
      return [h("dt", {}, name), h("dd", {}, h("pre", {}, body), button)];
    };
    const ofPart = (/** @type {string} */ name, /** @type {Part} */ part) => {
      const form = part.form === "text" && forms.chosen !== "text" ? "json" : part.form;
      const body = [text(part, (data) => content(data, form)), note(part), part.error && "\n", failure(part.error)];
      return section(name, () => wholeOf(part), body);
    };

    const headers = record.headers.map(({ key, value }) => ({
      name: wholeOf({ data: key, form: "text" }),
      part: { data: value, form: formOf(value, forms.chosen, "text") },
    }));
    const headerLines = headers.flatMap(({ name, part }, index) => [
      index > 0 && "\n",
      h("bdi", { class: "faint" }, content(name, "text")),
      ": ",
      text(part, (data) => content(data, part.form)),
    ]);
    const headerText = () => headers.map(({ name, part }) => `${name}=${wholeOf(part)}`).join("\n");

    const sections = [
      record.key !== null && ofPart("Key", partOf(record, "key", forms)),
      ofPart("Value", partOf(record, "value", forms)),
      headers.length > 0 && section("Headers", headerText, headerLines),
    ];
    const link = h("a", { href: to("topics", this.topic, record.partition, record.offset) }, "Address of this record");
    return h("tr", { class: "details" }, h("td", { colspan: HEADINGS.length }, h("dl", {}, ...sections), !this.beginsExpanded && link));
  }
}

/** @param {KafkaRecord} record */
function idOf({ partition, offset }) {
  return `${partition}:${offset}`;
}

/** The ids of the rows that the user has clicked. They are part of the address. */
function toggled() {
  return new Set(address().options.get("expanded")?.split(","));
}

/** @param {KafkaRecord} record @param {Forms} forms @param {string} name @param {boolean} isExpanded */
function row(record, forms, name, isExpanded) {
  const preview = (/** @type {Part} */ part) => [
    failure(part.error && "see the details"),
    part.error && " ",
    text(part, (data) => beginning(data, part.form)),
    note(part),
  ];
  const toggle = h("button", { type: "button", class: "toggle", "aria-expanded": String(isExpanded), "aria-label": `Details of ${name}` });
  const mark = TRANSACTIONS[record.transaction ?? ""];
  return h(
    "tr",
    { "data-record": idOf(record) },
    h("td", {}, toggle, record.timestamp === null ? "-" : timestamp(record.timestamp)),
    h("td", { class: "number" }, record.partition),
    h("td", { class: "number" }, record.offset),
    h("td", { class: "key" }, preview(partOf(record, "key", forms))),
    h("td", { class: "value" }, mark ? [state(false, mark), " "] : [], preview(partOf(record, "value", forms))),
  );
}

/** @param {KafkaRecord} record @param {"key" | "value"} role @param {Forms} forms @returns {Part} */
function partOf(record, role, forms) {
  const data = record[role];
  const form = formOf(data, forms.chosen, forms[role]);
  const decoded = record[`${role}_decoded`];
  if (form.startsWith("int") && (forms.chosen || !decoded)) return { data, form, note: form };
  if (!decoded || forms.chosen === "hex") return { data, form };
  if (decoded.json === undefined) return { data, form: "hex", error: decoded.error };
  return { data: decoded.json, form: "text", note: `schema ${decoded.schema_id ?? decoded.schema_guid}` };
}

/** @param {Part} part @param {(data: NonNullable<Bytes>) => string} asText */
function text({ data }, asText) {
  return data === null || data === "" ? h("i", { class: "faint" }, data === null ? "null" : "empty") : h("bdi", {}, asText(data));
}

/** @param {Part} part */
function note({ note }) {
  return note ? h("span", { class: "faint" }, ` · ${note}`) : null;
}

/** @param {string | undefined} cause */
function failure(cause) {
  return cause ? state(false, `not decoded: ${cause}`) : null;
}

/** @param {Part} part */
function wholeOf({ data, form }) {
  return data === null ? "" : whole(data, form);
}

/** @param {string} text @param {HTMLElement} button */
async function copy(text, button) {
  // Browsers have `navigator.clipboard` only on localhost and with TLS.
  const hasCopied = await Promise.resolve()
    .then(() => navigator.clipboard.writeText(text))
    .then(
      () => true,
      () => copyByCommand(text),
    );
  button.textContent = hasCopied ? "Copied" : "Not allowed";
  setTimeout(() => (button.textContent = "Copy"), COPIED_MS);
}

/** @param {string} text */
function copyByCommand(text) {
  const fill = (/** @type {ClipboardEvent} */ event) => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const hasCopied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  return hasCopied;
}
