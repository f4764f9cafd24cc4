// Tables. The main table of a view is searched, sorted and cut into pages by the options of the address.

import { address, fill, here } from "./address.js";
import { field, form, h } from "./dom.js";
import { number } from "./format.js";

const PAGE_ROWS = 100;
/** Sorts topic-2 before topic-10. */
const NAMES = new Intl.Collator("en", { numeric: true });

/** @typedef {string | number | null | undefined} Value */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: Row) => Value} value What is sorted, and shown unless there is `cell`.
 * @property {(row: Row) => import("./dom.js").Child | import("./dom.js").Child[]} [cell]
 * @property {(value: number) => string} [unit] Makes it a column of numbers.
 * @property {boolean} [wraps]
 */

/**
 * @template Row
 * @param {string} label
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 * @param {(column: Column<Row>) => HTMLElement} heading
 */
export function table(label, columns, rows, heading = (column) => h("th", { class: kind(column) }, column.name)) {
  if (rows.length === 0) return h("p", { class: "faint" }, `No ${label.toLowerCase()}.`);
  const body = rows.map((row) =>
    h(
      "tr",
      {},
      columns.map((column) => h("td", { class: kind(column) }, cell(column, row))),
    ),
  );
  const element = h("table", { "aria-label": label }, h("thead", {}, h("tr", {}, columns.map(heading))), h("tbody", {}, body));
  // With the focus, the arrow keys scroll it.
  return h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label }, element);
}

/** @template Row @param {Column<Row>} column */
function kind(column) {
  return column.unit ? "number" : column.wraps && "long";
}

/** @template Row @param {Column<Row>} column @param {Row} row */
function cell(column, row) {
  if (column.cell) return column.cell(row);
  const value = column.value(row);
  return typeof value === "number" && column.unit ? column.unit(value) : value === "" ? "-" : (value ?? "-");
}

/**
 * @template Row
 * @param {string} label
 * @param {[Column<Row>, ...Column<Row>[]]} columns
 * @param {Row[]} rows
 * @param {(row: Row, word: string) => boolean} matches By default, the search is in the first column.
 */
export function mainTable(label, columns, rows, matches = (row, word) => String(columns[0].value(row)).toLowerCase().includes(word)) {
  const { options } = address();
  const word = searchedWord();
  const found = rows.filter((row) => matches(row, word));
  const by = columns.find((column) => column.name === options.get("sort")) ?? columns[0];
  const descends = options.has("descending");
  found.sort((a, b) => compare(by.value(a), by.value(b)) * (descends ? -1 : 1));
  const heading = (/** @type {Column<Row>} */ column) => {
    const descending = column === by ? !descends : Boolean(column.unit);
    const link = h("a", { href: here({ sort: column.name, descending, page: null }) }, column.name);
    return h("th", { class: kind(column), "aria-sort": column === by && (descends ? "descending" : "ascending") }, link);
  };
  const pages = Math.ceil(found.length / PAGE_ROWS);
  const page = Math.max(1, Math.min(pages, Math.floor(Number(options.get("page"))) || 1));
  const shown = found.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS);
  const first = (page - 1) * PAGE_ROWS + 1;
  const place = `${number(first)} to ${number(first + shown.length - 1)} of ${number(found.length)}`;
  const links = [
    h("span", { role: "status", class: "faint" }, pages > 1 ? place : word && `${found.length} of ${number(rows.length)}`),
    page < pages && h("a", { href: here({ page: page + 1 }) }, "Next page"),
    page > 1 && h("a", { href: here({ page: page - 1 }) }, "Previous page"),
  ];
  return [h("p", { class: "links" }, links), table(label, columns, shown, heading)];
}

/** What is unknown comes first. @param {Value} a @param {Value} b */
function compare(a, b) {
  if (a == null || b == null) return Number(a != null) - Number(b != null);
  return typeof a === "number" && typeof b === "number" ? Number(a > b) - Number(a < b) : NAMES.compare(String(a), String(b));
}

/** What the search field has, in lower case. */
export function searchedWord() {
  return (address().options.get("search") ?? "").trim().toLowerCase();
}

/** The search field of the main table. @param {string} label */
export function search(label) {
  const input = h("input", { type: "search", name: "search", value: address().options.get("search") });
  // Not an entry in the history for each letter.
  input.addEventListener("input", () => location.replace(here({ search: input.value, page: null })));
  return form(() => {}, field(label, input));
}

// A link or the Back button may lead to the same view with another word.
addEventListener("hashchange", () => {
  for (const each of document.forms) fill(each, "[name=search]");
});
