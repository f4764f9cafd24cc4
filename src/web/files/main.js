// Opens the view that the address names, and keeps it up to date while it is visible.

import { access } from "./access.js";
import { account } from "./account.js";
import { address } from "./address.js";
import { Failure, forget, gaps, get } from "./api.js";
import { clients } from "./clients.js";
import { age, h, problems, show, state, unknown } from "./dom.js";
import { timeOfDay } from "./format.js";
import { group, groups } from "./groups.js";
import { history } from "./history.js";
import { broker, overview } from "./overview.js";
import { partition } from "./partitions.js";
import { record } from "./record.js";
import { TABS, topic } from "./topic.js";
import { topics } from "./topics.js";

const RETRY_MS = 2_000;
const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const [title, news, notice, ageNote, content] = [byId("title"), byId("news"), byId("notice"), byId("age"), byId("view")];
const visitor = account(enter);
byId("account").append(...visitor.elements);

/** `isOutdated` says that the last load has not reached the cluster. @type {{ path: string, view: View, loadedAt?: number, isOutdated?: boolean }} */
let current;
/** Counts the loads, so that only the newest one goes on. */
let loads = 0;
let timer = 0;

/** @param {string} path @returns {View} */
function viewOf(path) {
  const [kind, name, part, offset] = path.split("/").slice(1).map(decoded);
  if (!kind) return overview();
  if (kind === "access") return access();
  if (kind === "clients") return clients();
  if (kind === "history") return history(load);
  if (kind === "brokers" && name) return broker(name);
  if (kind === "groups") return name ? group(name) : groups();
  if (kind !== "topics") return { title: "No such view", elements: [], load: async () => Infinity, draw() {} };
  if (!name) return topics();
  if (!part || Object.hasOwn(TABS, part)) return topic(name, part || undefined, load);
  return offset ? record(name, part, offset) : partition(name, part);
}

/** @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** Begins the view of the address anew, without anything that was loaded before. */
function open() {
  const { path } = address();
  current = { path, view: viewOf(path) };
  document.title = `${current.view.title} · ketcd`;
  show(title, current.view.title);
  show(notice);
  show(ageNote);
  content.replaceChildren(...current.view.elements);
  for (const link of document.querySelectorAll("header a")) {
    link.ariaCurrent = link.getAttribute("href") === `#/${path.split("/")[1] ?? ""}` ? "page" : null;
  }
  load();
}

/** Opens a view because the user has asked for it. */
function enter() {
  show(news);
  open();
  scrollTo(0, 0);
  title.focus();
}

async function load() {
  clearTimeout(timer);
  const mine = ++loads;
  const outcome = await ask(current.view).catch((/** @type {Error} */ error) => error);
  if (mine !== loads || address().path !== current.path) return;

  const status = outcome instanceof Failure ? outcome.status : undefined;
  if (status === 401) return askForLogin();
  // The user has lost a permission, so what was loaded with it must go.
  if (status === 403 && current.loadedAt) return open();
  current.isOutdated = status === 0 || (status ?? 0) >= 500;
  if (outcome instanceof Error) {
    const from = current.loadedAt ? [`what you see is from ${timeOfDay(current.loadedAt)} UTC; retrying`] : [];
    show(notice, problems([outcome.message, ...(outcome instanceof Failure ? outcome.help : []), ...from]));
    markOutdated();
  } else {
    current.loadedAt = Date.now();
    show(notice, problems([...gaps].map((cause) => `incomplete: ${cause}`)));
    show(ageNote, age(current.loadedAt, outcome));
    draw();
  }
  const pause = outcome instanceof Error ? RETRY_MS : outcome;
  if (pause < Infinity && mine === loads) timer = window.setTimeout(() => document.hidden || load(), pause);
}

function draw() {
  current.view.draw();
  markOutdated();
}

/** What was good at the last load need not be good now. */
function markOutdated() {
  content.classList.toggle("outdated", Boolean(current.isOutdated));
  if (current.isOutdated) for (const good of content.querySelectorAll(".good:not(.action *)")) good.replaceWith(unknown(undefined));
}

/** @param {View} view */
async function ask(view) {
  gaps.clear();
  const hadSession = Boolean(sessionStorage.getItem("session"));
  // Also if the view is refused, so that the user can log out.
  const allowed = await get("session", view.subject);
  if (hadSession && allowed.logged_in_as === null) throw new Failure(401, "the session has ended");
  visitor.show(allowed, Boolean(view.needsLogin));
  document.querySelector('header a[href="#/"]')?.toggleAttribute("hidden", allowed.overview === false);
  return view.load();
}

function askForLogin() {
  if (forget("session")) {
    show(news, problems(["your session has ended: it is an hour old, your user has changed, or the broker has restarted"]));
    return open();
  }

  if (forget("token")) show(news, problems(["the token is wrong"]));
  visitor.show(undefined, true);
  show(notice, h("p", {}, "Log in as a user of the cluster, or give the token of the admin port."));
  content.replaceChildren();
}

addEventListener("hashchange", () => (address().path === current.path ? draw() : enter()));
// An action in doubt may have changed what the view shows.
content.addEventListener("doubt", load);
// A view whose subject is deleted leaves for a list, which says what has happened.
content.addEventListener("deleted", (event) => {
  const { text, list } = /** @type {CustomEvent<{ text: string, list: string }>} */ (event).detail;
  window.history.replaceState(null, "", list);
  enter();
  show(news, h("p", {}, state(true, text)));
});
document.addEventListener("visibilitychange", () => document.hidden || load());
open();
