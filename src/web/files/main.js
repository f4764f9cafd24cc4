// Opens the view that the address names, and keeps it up to date while it is visible.

import { access } from "./access.js";
import { account } from "./account.js";
import { address } from "./address.js";
import { Failure, gaps, get } from "./api.js";
import { problems, show } from "./dom.js";
import { timeOfDay } from "./format.js";
import { group, groups } from "./groups.js";
import { broker, overview } from "./overview.js";
import { partition } from "./partitions.js";
import { TABS, topic } from "./topic.js";
import { topics } from "./topics.js";

const RETRY_MS = 2_000;
const [title, notice, content] = /** @type {[HTMLElement, HTMLElement, HTMLElement]} */ (
  ["title", "notice", "view"].map((id) => document.getElementById(id))
);
const visitor = account(open);
document.getElementById("account")?.append(...visitor.elements);

/** @type {{ path: string, view: View, loadedAt?: number }} */
let current;
/** Counts the loads, so that only the newest one goes on. */
let loads = 0;
let timer = 0;

/** @param {string} path @returns {View} */
function viewOf(path) {
  const [kind, name, part] = path.split("/").slice(1).map(decoded);
  if (!kind) return overview();
  if (kind === "access") return access();
  if (kind === "brokers" && name) return broker(name);
  if (kind === "groups") return name ? group(name) : groups();
  if (kind !== "topics") return { title: "No such view", elements: [], load: async () => Infinity, draw() {} };
  if (!name) return topics();
  return !part || Object.hasOwn(TABS, part) ? topic(name, part || undefined, load) : partition(name, part);
}

/** @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function open() {
  const { path } = address();
  current = { path, view: viewOf(path) };
  document.title = `${current.view.title} · ketcd`;
  show(title, current.view.title);
  show(notice);
  content.replaceChildren(...current.view.elements);
  for (const link of document.querySelectorAll("header a")) {
    link.ariaCurrent = link.getAttribute("href") === `#/${path.split("/")[1] ?? ""}` ? "page" : null;
  }
  load();
}

async function load() {
  clearTimeout(timer);
  const mine = ++loads;
  const outcome = await ask(current.view).catch((/** @type {Error} */ error) => error);
  if (mine !== loads) return;
  if (outcome instanceof Failure && outcome.status === 401) return askForLogin(outcome);
  if (outcome instanceof Error) {
    const age = current.loadedAt ? [`what you see is from ${timeOfDay(current.loadedAt)}; retrying`] : [];
    show(notice, problems([outcome.message, ...(outcome instanceof Failure ? outcome.help : []), ...age]));
  } else {
    current.loadedAt = Date.now();
    show(notice, problems([...gaps].map((cause) => `incomplete: ${cause}`)));
    current.view.draw();
  }
  const pause = outcome instanceof Error ? RETRY_MS : outcome;
  if (pause < Infinity) timer = window.setTimeout(() => document.hidden || load(), pause);
}

/** @param {View} view */
async function ask(view) {
  gaps.clear();
  // Also if the view is refused, so that the user can log out.
  const allowed = await get("session");
  visitor.show(allowed, Boolean(view.needsLogin));
  document.querySelector('header a[href="#/"]')?.toggleAttribute("hidden", allowed.overview === false);
  return view.load();
}

/** @param {Failure} failure */
function askForLogin(failure) {
  visitor.show(undefined, true);
  show(notice, problems(["log in as a user of the cluster, or give the token", failure.message]));
  content.replaceChildren();
}

addEventListener("hashchange", () => {
  if (address().path === current.path) return current.view.draw();
  open();
  scrollTo(0, 0);
  title.focus();
});
document.addEventListener("visibilitychange", () => document.hidden || load());
open();
