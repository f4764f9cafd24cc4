// Sends requests to the broker. The token and the session are kept for this tab only.

import { query } from "./address.js";

/** A broker that is frozen or cut off does not close its connections. */
const TIMEOUT_MS = 20_000;
const REQUEST_BYTES_MAX = 2 * 1024 * 1024;

/** Why the responses since the beginning of the current load are incomplete. @type {Set<string>} */
export const gaps = new Set();

/** The broker has responded with an error, or not at all: then `status` is 0. */
export class Failure extends Error {
  /** @param {number} status @param {string} message @param {string[]} help @param {boolean} isInDoubt An action may have happened. */
  constructor(status, message, help = [], isInDoubt = status === 0) {
    super(message);
    this.status = status;
    this.help = help;
    this.isInDoubt = isInDoubt;
  }
}

/**
 * @template {keyof Routes} Route
 * @param {Route} route
 * @param {import("./address.js").Options} options
 * @returns {Promise<Routes[Route]>}
 */
export function get(route, options = {}) {
  return send("GET", route + query(options));
}

/**
 * @template {keyof Actions} Action
 * @param {Action} action
 * @param {object} body
 * @returns {Promise<Actions[Action]>}
 */
export function post(action, body) {
  return send("POST", action, body);
}

/**
 * Lets a part of a view keep a pace of its own, however often the view is loaded. Its gaps last as long as its figures.
 * @param {() => Promise<number>} load Returns the milliseconds until it is due again.
 */
export function paced(load) {
  let dueAt = 0;
  /** @type {string[]} */
  let own = [];
  return {
    expire: () => void (dueAt = 0),
    /** Returns the milliseconds until the next time. */
    async load() {
      const others = [...gaps];
      if (Date.now() >= dueAt) {
        gaps.clear();
        const pause = await load();
        [own, dueAt] = [[...gaps], Date.now() + pause];
      }
      for (const cause of [...others, ...own]) gaps.add(cause);
      return Math.max(0, dueAt - Date.now());
    },
  };
}

/** @param {Record<string, string>} userAndPassword */
export async function logIn(userAndPassword) {
  sessionStorage.setItem("session", (await send("POST", "session", userAndPassword)).session);
}

/** Nobody else has the session, so it ends even if the broker does not hear of that. */
export async function logOut() {
  await send("DELETE", "session").catch(() => {});
  forget("session");
}

/** Forgets the session or the token, which the broker has not accepted. Returns whether there was one. @param {"session" | "token"} kind */
export function forget(kind) {
  const had = sessionStorage.getItem(kind) !== null;
  sessionStorage.removeItem(kind);
  return had;
}

/** @param {string} token */
export function setToken(token) {
  sessionStorage.setItem("token", token.trim());
}

/** @param {string} method @param {string} path @param {object} [body] */
async function send(method, path, body) {
  const headers = new Headers({ "content-type": "application/json", "ketcd-session": sessionStorage.getItem("session") ?? "" });
  const token = sessionStorage.getItem("token");
  // A header cannot have other characters: such a token is wrong.
  if (token && /^[ -~]+$/.test(token)) headers.set("authorization", `Bearer ${token}`);
  // The broker would close the connection before the browser has read its refusal.
  if (new Blob([JSON.stringify(body ?? "")]).size > REQUEST_BYTES_MAX) throw tooLarge();
  let response, text;
  try {
    response = await fetch(`api/${path}`, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) });
    text = await response.text();
  } catch {
    throw new Failure(0, "the broker does not respond");
  }
  for (const cause of response.headers.get("ketcd-incomplete")?.split(",") ?? []) gaps.add(decodeURIComponent(cause));
  if (response.ok) return JSON.parse(path.startsWith("records") ? withDecodedAsText(text) : text);
  if (response.headers.get("content-type") === "application/json") {
    const { error, help, is_in_doubt } = JSON.parse(text);
    throw new Failure(response.status, error, help, is_in_doubt ?? false);
  }
  if (response.status === 413) throw tooLarge();
  // Such errors come from a proxy.
  throw response.status >= 502 ? new Failure(0, "the broker does not respond") : new Failure(response.status, text);
}

function tooLarge() {
  return new Failure(413, "nothing was done, because the input is too large for the web UI", [
    "write a large record with `ketcd topic produce`",
  ]);
}

/**
 * Turns each decoded record into a string before it is parsed, which would round large numbers and reorder keys.
 * @param {string} json A response without white space.
 */
function withDecodedAsText(json) {
  let [result, copied, depth, begin] = ["", 0, 0, -1];
  for (const { 0: token, index } of json.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]/g)) {
    if (token === "{" || token === "[") depth += 1;
    else if (token === "}" || token === "]") depth -= 1;
    // In the response, its list, a record and `value_decoded`, whose last field it is.
    else if (token === '"json"' && depth === 4 && begin < 0 && json[index + token.length] === ":") begin = index + token.length + 1;
    if (begin >= 0 && depth < 4) {
      result += json.slice(copied, begin) + JSON.stringify(json.slice(begin, index));
      [copied, begin] = [index, -1];
    }
  }
  return result + json.slice(copied);
}
