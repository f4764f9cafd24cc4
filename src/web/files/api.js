// Sends requests to the broker. The token and the session are kept for this tab only.

import { query } from "./address.js";

/** A broker that is frozen or cut off does not close its connections. */
const TIMEOUT_MS = 20_000;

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
    throw new Failure(0, "the broker does not respond");
  }
  if (response.ok) return JSON.parse(text);
  if (response.headers.get("content-type") === "application/json") {
    const { error, help } = JSON.parse(text);
    throw new Failure(response.status, error, help);
  }
  // Such errors come from a proxy.
  throw response.status >= 502 ? new Failure(0, "the broker does not respond") : new Failure(response.status, text);
}
