// Sends requests to the broker. The token and the session are kept for this tab only.

import { query } from "./address.js";

/** A broker that is frozen or cut off does not close its connections. */
const TIMEOUT_MS = 20_000;

/** Why the responses since the beginning of the current load are incomplete. @type {Set<string>} */
export const gaps = new Set();

/** The broker has responded with an error, or not at all: then `status` is 0. */
export class Failure extends Error {
  /** @param {number} status @param {string} message @param {string[]} help */
  constructor(status, message, help = []) {
    super(message);
    this.status = status;
    this.help = help;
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

/** @param {Record<string, string>} userAndPassword */
export async function logIn(userAndPassword) {
  sessionStorage.setItem("session", (await send("POST", "session", userAndPassword)).session);
}

export async function logOut() {
  await send("DELETE", "session");
  sessionStorage.removeItem("session");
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
  let response, text;
  try {
    response = await fetch(`api/${path}`, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) });
    text = await response.text();
  } catch {
    throw new Failure(0, `the broker does not respond${body ? ": the request may or may not have had its effect" : ""}`);
  }
  for (const cause of response.headers.get("ketcd-incomplete")?.split(",") ?? []) gaps.add(decodeURIComponent(cause));
  if (response.ok) return JSON.parse(path.startsWith("records") ? withDecodedAsText(text) : text);
  if (response.headers.get("content-type") === "application/json") {
    const { error, help } = JSON.parse(text);
    throw new Failure(response.status, error, help);
  }
  // Such errors come from a proxy.
  throw response.status >= 502 ? new Failure(0, "the broker does not respond") : new Failure(response.status, text);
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
