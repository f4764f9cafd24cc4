// The records of a topic, and the login that they may need.

import { address, here, to } from "./address.js";
import { get, logIn, logOut } from "./api.js";
import { field, form, h, problems, show } from "./dom.js";
import { content, count, timestamp } from "./format.js";

/** The most records on the page. */
const SHOWN = 100;
const LIVE_PAUSE_MS = 1_000;
/** Lets a long search leave time for the broker's clients. */
const SEARCH_PAUSE_MS = 200;

/** What the address asks for. */
function wanted() {
  const { options } = address();
  const search = { partition: options.get("partition"), from: options.get("from"), word: options.get("word") };
  return { search, start: options.get("next"), live: options.has("live"), form: options.get("form") };
}

/** One search, and what it has found so far. */
class Search {
  /** @type {KafkaRecord[]} */
  records = [];
  searched = 0;
  /** @type {Found["too_large"]} */
  tooLarge = [];
  /** @type {Found | undefined} */
  last;

  /** @param {string} topic */
  constructor(topic) {
    const { search, start, live } = wanted();
    this.query = { topic, ...search };
    this.start = start;
    this.live = live;
    this.key = Search.key();
  }

  /** Differs if the address asks for another search. */
  static key() {
    return JSON.stringify({ ...wanted(), form: null });
  }

  /** From a position the records stand in their order, a page at a time. Otherwise the newest stand first. */
  get pages() {
    return this.query.from !== null && !this.live;
  }

  get isDone() {
    return !this.live && this.last !== undefined && (this.last.at_end || (this.pages && this.records.length > 0));
  }

  async advance() {
    const last = this.last;
    const found = await get("records", { ...this.query, next: last?.next ?? this.start });
    // Another call was faster.
    if (this.last !== last) return;
    this.last = found;
    this.searched += found.searched;
    this.tooLarge = [...this.tooLarge, ...found.too_large].slice(-SHOWN);
    const all = [...this.records, ...found.records];
    const newestFirst = (/** @type {KafkaRecord} */ a, /** @type {KafkaRecord} */ b) =>
      (b.timestamp ?? 0) - (a.timestamp ?? 0) || b.offset - a.offset;
    this.records = this.pages ? all : all.sort(newestFirst).slice(0, SHOWN);
  }

  status() {
    const order = this.pages ? "" : ", the newest first";
    const among = this.query.word ? ` among ${count(this.searched, "searched record")}` : "";
    const state = this.live ? " Live." : this.isDone ? "" : " Reading on …";
    return `${count(this.records.length, "record")}${among}${order}.${state}`;
  }
}

/** @param {string} topic @param {() => void} reload @returns {View} */
export function records(topic, reload) {
  let search = new Search(topic);
  /** @type {Access | undefined} */
  let access;
  const [choices, list, account] = [choicesForm(), h("div"), accountForms(reload)];
  const restart = () => {
    search = new Search(topic);
    show(list);
  };
  // The same choices again show what is new.
  choices.addEventListener("submit", () => {
    restart();
    reload();
  });
  const mayRead = () => access?.records === "open" || (access?.records === "login" && access.user !== null);
  return {
    title: `Records of ${topic}`,
    elements: [h("p", { class: "links" }, h("a", { href: to("topics", topic) }, "Topic")), ...account.elements, choices, list],
    async load() {
      access = await get("session");
      // Also if the records are refused, so that the user can log out.
      account.show(access);
      choices.hidden = !mayRead();
      if (!mayRead()) {
        restart();
        return Infinity;
      }
      if (!search.isDone) await search.advance();
      return search.isDone ? Infinity : search.last?.at_end ? LIVE_PAUSE_MS : SEARCH_PAUSE_MS;
    },
    draw() {
      if (search.key !== Search.key()) {
        restart();
        fill(choices);
        return reload();
      }
      if (mayRead()) show(list, results(search));
    },
  };
}

function choicesForm() {
  const forms = ["text", "JSON", "hex"].map((name) => h("option", { value: name.toLowerCase() }, name));
  const [shownAs, live] = [h("select", { name: "form" }, forms), h("input", { type: "checkbox", name: "live" })];
  const element = form(
    (values) => (location.hash = here({ live: null, next: null, ...values, from: values.from?.trim() })),
    field("Word", h("input", { type: "search", name: "word", maxlength: 200 })),
    field("From offset or time", h("input", { name: "from", placeholder: "newest; start, 42, 10m" })),
    field("Partition", h("input", { type: "number", name: "partition", min: 0, placeholder: "all" })),
    h("button", {}, "Show"),
    field("As", shownAs),
    h("label", {}, live, "Live"),
  );
  shownAs.addEventListener("change", () => (location.hash = here({ form: shownAs.value })));
  live.addEventListener("change", () => element.requestSubmit());
  element.hidden = true;
  fill(element);
  return element;
}

/** Sets the controls as the address says. @param {HTMLFormElement} choices */
function fill(choices) {
  const { options } = address();
  for (const control of choices.elements) {
    if (control instanceof HTMLSelectElement) control.value = options.get(control.name) ?? "text";
    else if (control instanceof HTMLInputElement && control.type === "checkbox") control.checked = options.has(control.name);
    else if (control instanceof HTMLInputElement) control.value = options.get(control.name) ?? "";
  }
}

/** @param {() => void} reload */
function accountForms(reload) {
  const [notice, who] = [h("div", { role: "alert" }), h("span")];
  const password = h("input", { type: "password", name: "password", required: true, autocomplete: "current-password" });
  const finish = (/** @type {Promise<void>} */ request) => {
    password.value = "";
    request.then(reload, (/** @type {Error} */ error) => show(notice, problems([error.message])));
  };
  const user = h("input", { name: "user", required: true, autocomplete: "username" });
  const login = form((values) => finish(logIn(values)), field("User", user), field("Password", password), h("button", {}, "Log in"));
  const logout = form(() => finish(logOut()), who, h("button", {}, "Log out"));
  login.hidden = logout.hidden = true;
  return {
    elements: [notice, login, logout],
    /** @param {Access} access */
    show(access) {
      const name = access.records === "login" ? access.user : undefined;
      [login.hidden, logout.hidden] = [name !== null, typeof name !== "string"];
      show(who, `Logged in as ${name}.`);
      const hint =
        name === null && h("p", {}, "Log in as a user of the cluster to see records. ", h("code", {}, "ketcd user"), " manages users.");
      show(notice, access.records === "unavailable" ? problems([access.reason]) : hint);
    },
  };
}

/** @param {Search} search */
function results(search) {
  const { last } = search;
  if (!last) return [];
  const command = `ketcd topic consume ${search.query.topic} -n 1`;
  const missing = [
    ...last.leaderless.map((index) => `partition ${index} has no leader: its records are missing`),
    ...search.tooLarge.map(([index, offset]) => `a record is too large for the web UI: ${command} --partition ${index} --from ${offset}`),
  ];
  const more = search.pages && search.isDone && !last.at_end && h("a", { href: here({ next: last.next }) }, "Next records");
  return [
    h("p", { class: "links" }, h("span", { class: "faint", role: !search.live && "status" }, search.status()), more),
    h("div", {}, problems(missing)),
    ...search.records.map((record) => card(record, wanted().form)),
  ];
}

/** @param {KafkaRecord} record @param {string | null} shownAs */
function card(record, shownAs) {
  const text = (/** @type {Bytes} */ data, as = shownAs) =>
    data === null || data === "" ? h("i", { class: "faint" }, data === null ? "null" : "empty") : h("bdi", {}, content(data, as));
  const part = (/** @type {string} */ name, /** @type {(Node | string)[]} */ ...parts) => [
    h("dt", {}, name),
    h("dd", {}, h("pre", {}, parts)),
  ];
  const time = record.timestamp === null ? "" : ` · ${timestamp(record.timestamp)}`;
  const headers = record.headers.flatMap(({ key, value }) => part("header", text(key, "text"), ": ", text(value)));
  return h(
    "article",
    { class: "card record" },
    h("h2", {}, `partition ${record.partition} · offset ${record.offset}${time}`),
    h("dl", {}, record.key !== null && part("key", text(record.key)), headers, part("value", text(record.value))),
  );
}
