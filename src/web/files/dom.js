// Builds elements. A string always becomes text, never markup.

import { duration, timeOfDay } from "./format.js";

/** The longest pause between two loads that needs no note. */
const SHORT_PAUSE_MS = 10_000;

/** @typedef {Node | string | number | null | undefined | false} Child */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | number | boolean | null | undefined>} attributes
 * @param {(Child | Child[])[]} children
 */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value != null && value !== false) element.setAttribute(name, value === true ? "" : String(value));
  }
  element.append(...nodes(children));
  return element;
}

/** @param {(Child | Child[])[]} children */
function nodes(children) {
  const present = children.flat().filter((child) => child != null && child !== false);
  return present.map((child) => (child instanceof Node ? child : document.createTextNode(visible(String(child)))));
}

/**
 * Escapes the characters that would be invisible, or would reverse the text after them.
 * @param {string} text
 */
function visible(text) {
  const escaped = (/** @type {string} */ char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(/(?![\t\n\r])[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, escaped);
}

/**
 * Gives `parent` these children, and changes only what differs: focus, selection and a screen reader's place stay.
 * Old elements stand in for new ones, so the new ones must have no listeners.
 * @param {Element} parent
 * @param {(Child | Child[])[]} children
 */
export function show(parent, ...children) {
  const wanted = nodes(children);
  for (const old of [...parent.childNodes].slice(wanted.length)) old.remove();
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (old.isEqualNode(node)) return;
    else if (old instanceof Element && node instanceof Element && old.tagName === node.tagName) change(old, node);
    else old.replaceWith(node);
  });
}

/** @param {Element} old @param {Element} wanted */
function change(old, wanted) {
  for (const name of old.getAttributeNames()) if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  show(old, ...wanted.childNodes);
}

/** Figures with their names. @param {Record<string, Child>} all */
export function facts(all) {
  const fact = (/** @type {[string, Child]} */ [name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value ?? "-"));
  return h("dl", { class: "facts" }, Object.entries(all).map(fact));
}

/** A state, with a sign beside its colour. @param {boolean} isGood @param {string} text */
export function state(isGood, text) {
  return h("span", { class: isGood ? "good" : "bad" }, h("span", { "aria-hidden": "true" }, isGood ? "✓ " : "! "), text);
}

/** The id of a broker, which must not be taken for a count. @param {number | null} id */
export function brokerId(id) {
  return h("span", { class: "id", title: `broker ${id}` }, `#${id}`);
}

/** @param {number[]} ids */
export function brokerIds(ids) {
  return h("span", {}, ids.length === 0 ? "none" : ids.flatMap((id, index) => [index > 0 && " ", brokerId(id)]));
}

/** Stands for a missing figure. The notice above the view has the causes too. @param {string | undefined} cause */
export function unknown(cause) {
  return h("span", { title: cause }, cause ? state(false, "unknown") : "unknown");
}

/** What is wrong. A command in backticks, or at the end of a line, can be copied with one click. @param {string[]} lines */
export function problems(lines) {
  const line = (/** @type {string} */ text) => {
    const marked = text.includes("`") ? text : text.replace(/^(.*(?:[:;]|see) )(ketcd [^;:]*)$/s, "$1`$2`");
    const parts = marked.split(/`([^`]+)`/).map((part, index) => (index % 2 === 1 ? h("code", {}, part) : part));
    return h("li", {}, parts);
  };
  return lines.length > 0 && h("div", { class: "card problems" }, h("ul", {}, lines.map(line)));
}

/** Says how old figures are, unless they are loaded again within seconds. @param {number} loadedAt @param {number} pause */
export function age(loadedAt, pause) {
  const text = `These figures are from ${timeOfDay(loadedAt)} UTC. They are loaded every ${duration(pause)}, because that takes long.`;
  return pause > SHORT_PAUSE_MS && pause < Infinity && h("p", { class: "faint" }, text);
}

/** @param {string} label @param {HTMLElement} control */
export function field(label, control) {
  return h("label", {}, label, control);
}

/** @param {string} name @param {Record<string, string>} labels By value; the first one is the default. */
export function select(name, labels) {
  const options = Object.entries(labels).map(([value, label]) => h("option", { value }, label));
  return h("select", { name }, options);
}

/**
 * @param {(values: Record<string, string>) => void} submit
 * @param {Child[]} children
 */
export function form(submit, ...children) {
  const element = h("form", {}, children);
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    submit(Object.fromEntries([...new FormData(element)].map(([name, value]) => [name, String(value)])));
  });
  return element;
}
