// The records of a topic.

import { loginHint } from "./account.js";
import { ROLES, produceAction } from "./actions.js";
import { address, here } from "./address.js";
import { get } from "./api.js";
import { field, form, h, problems, select, show } from "./dom.js";
import { commonForm, count } from "./format.js";
import { RecordTable } from "./record-table.js";

/** The most records on the page, and about their most characters. */
const SHOWN = 100;
const SHOWN_CHARACTERS = 1_500_000;
const LIVE_PAUSE_MS = 1_000;
/** Lets a long search leave time for the broker's clients. */
const SEARCH_PAUSE_MS = 200;

/** What the address asks for. */
function wanted() {
  const { options } = address();
  const [partition, from, word, name, next, previous] = ["partition", "from", "word", "name", "next", "previous"].map((it) =>
    options.get(it),
  );
  const search = { partition, from: from === "newest" ? null : from, word, name, in: options.get("in"), exact: options.has("exact") };
  return { search, next, previous, live: options.has("live"), form: options.get("form") };
}

/** One page of a search, and what it has found so far. */
class Search {
  /** The oldest first. @type {KafkaRecord[]} */
  records = [];
  searched = 0;
  characters = 0;
  /** @type {Found["too_large"]} */
  tooLarge = [];
  /** The responses at the older and at the newer edge of the page. @type {Found | undefined} */
  oldest;
  /** @type {Found | undefined} */
  newest;
  /** @type {Found | undefined} */
  last;
  /** @type {Found["undecoded"]} */
  undecoded = null;
  /** What it has found does not fit to what would follow. */
  isOutdated = false;
  /** The sum of the topic's end offsets when the search began. @type {number | undefined} */
  sumOfEnds;

  /** @param {string} topic */
  constructor(topic) {
    const { search, next, previous, live } = wanted();
    this.query = { topic, ...search };
    this.edges = { next, previous };
    this.live = live;
    this.goesBack = !next && (previous !== null || search.from === null);
    this.key = Search.key();
  }

  /** Differs if the address asks for another search. */
  static key() {
    return JSON.stringify({ ...wanted(), form: null });
  }

  get isComplete() {
    return this.last !== undefined && (this.last.left === 0 || this.records.length >= SHOWN || this.characters > SHOWN_CHARACTERS);
  }

  /** Where the next request goes on. */
  get position() {
    const limit = SHOWN - this.records.length;
    if (this.isComplete) return { from: null, next: this.newest?.next };
    if (this.goesBack) return { from: null, previous: this.oldest?.previous ?? this.edges.previous, limit };
    return { from: this.query.from ?? "start", next: this.newest?.next ?? this.edges.next, limit };
  }

  async advance() {
    const [last, isFollowing] = [this.last, this.isComplete];
    const found = await get("records", { ...this.query, ...this.position });
    // Another call was faster.
    if (this.last !== last) return;
    this.isOutdated = last !== undefined && (found.topic_id !== last.topic_id || (isFollowing && hasPartitionBack(found, last)));
    if (this.isOutdated) return;
    this.undecoded ??= found.undecoded;
    const isOlder = this.goesBack && !isFollowing;
    this.records = isOlder ? [...found.records, ...this.records] : [...this.records, ...found.records].slice(-SHOWN);
    if (isOlder || !last) this.oldest = found;
    if (!isOlder || !last) this.newest = found;
    this.last = isFollowing ? { ...found, left: 0 } : found;
    this.searched += found.searched;
    this.characters += JSON.stringify(found.records).length;
    this.tooLarge = [...new Map([...this.tooLarge, ...found.too_large].map((it) => [String(it), it])).values()].slice(-SHOWN);
  }

  /** Reads the records of open transactions again, since these may have ended. */
  async updateTransactions() {
    const open = this.records.filter((it) => it.transaction === "open");
    if (open.length === 0) return;
    // The last entry of a partition counts.
    const next = [this.newest?.next, ...open.toReversed().map((it) => `${it.partition}:${it.offset}`)].join();
    const { records } = await get("records", { ...this.query, from: "start", next });
    for (const record of open) {
      const again = records.find((it) => it.partition === record.partition && it.offset === record.offset);
      if (again) record.transaction = again.transaction;
    }
  }

  /** Whether the page has the records that were the newest when the search began, and gets no later ones. */
  get startsAtEnd() {
    return this.goesBack && this.edges.previous === null && !this.live;
  }

  /** From a position the records stand in their order. */
  get showsNewestFirst() {
    return this.query.from === null || this.live;
  }

  status() {
    const order = this.showsNewestFirst ? ", the newest first" : "";
    const among = this.query.word || this.query.name ? ` among ${count(this.searched, "searched record")}` : "";
    const state = !this.isComplete ? ` Reading on, ${count(this.last?.left ?? 0, "record")} left …` : this.live ? " Live." : "";
    return `${count(this.records.length, "record")}${among}${order}.${state}`;
  }
}

/** The old records of such a partition would pass for new ones. @param {Found} now @param {Found} before */
function hasPartitionBack(now, before) {
  const missing = (/** @type {Found} */ found) => [...found.leaderless, ...found.failed.map(([index]) => index)];
  return missing(before).some((index) => !missing(now).includes(index));
}

/** @param {{ name: string, sumOfEnds: number, topic?: Topic }} summary @param {() => void} reload @returns {Tab} */
export function records(summary, reload) {
  const topic = summary.name;
  let search = new Search(topic);
  const showNew = h("button", { type: "button", class: "small", hidden: true }, "Show new records");
  const common = { key: "text", value: "text" };
  const withSchema = new Set();
  const choices = choicesForm();
  const list = h("div");
  const table = new RecordTable(list, draw);
  const produce = produceAction(topic, restart, () => Boolean(summary.topic?.mirror));
  // The same choices again show what is new.
  choices.addEventListener("submit", restart);
  showNew.addEventListener("click", restart);

  function restart() {
    search = new Search(topic);
    showNew.hidden = true;
    show(list);
    reload();
  }

  function draw() {
    if (search.key !== Search.key()) {
      fill(choices);
      return restart();
    }
    if (search.isOutdated) return restart();

    for (const role of ROLES) {
      const undecoded = search.records.filter((it) => !it[`${role}_decoded`]).map((it) => it[role]);
      // A page without records says nothing about the topic.
      if (undecoded.some((data) => data !== null)) common[role] = commonForm(undecoded);
      if (undecoded.length < search.records.length) withSchema.add(role);
      produce.suggestForm(role, withSchema.has(role) ? "automatic" : common[role]);
    }

    const shown = search.showsNewestFirst ? search.records.toReversed() : search.records;
    show(list, loginHint("records") || [...heading(search), table.element(shown, { ...common, chosen: wanted().form })]);
  }

  return {
    elements: [choices, showNew, list],
    actions: [produce],
    needsLogin: true,
    async load() {
      choices.hidden = Boolean(loginHint(""));
      if (choices.hidden) return Infinity;

      search.sumOfEnds ??= summary.sumOfEnds;
      showNew.hidden = !search.startsAtEnd || summary.sumOfEnds <= search.sumOfEnds;
      if (search.isComplete && search.live) await search.updateTransactions();
      if (!search.isComplete || search.live) await search.advance();
      return !search.isComplete ? SEARCH_PAUSE_MS : search.live ? LIVE_PAUSE_MS : Infinity;
    },
    draw,
    restart,
  };
}

function choicesForm() {
  const shownAs = select("form", { "": "automatic", text: "text", json: "JSON", hex: "hex", integer: "integer" });
  const live = h("input", { type: "checkbox", name: "live" });
  const element = form(
    (values) => (location.hash = here({ live: null, exact: null, next: null, previous: null, ...values, from: values.from?.trim() })),
    field("Word", h("input", { type: "search", name: "word", maxlength: 200 })),
    h("label", {}, h("input", { type: "checkbox", name: "exact" }), "Exact"),
    field("Search in", select("in", { "": "anything", key: "key", header: "headers", value: "value" })),
    field("Field or header", h("input", { name: "name", maxlength: 200, placeholder: "any; customer.id" })),
    field("From offset or time", h("input", { name: "from", placeholder: "newest; start, 42, 10m" })),
    field("Partition", h("input", { type: "number", name: "partition", min: 0, placeholder: "all" })),
    h("button", {}, "Show"),
    field("Show as", shownAs),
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
  for (const control of choices.querySelectorAll("input, select")) {
    if (control instanceof HTMLInputElement && control.type === "checkbox") control.checked = options.has(control.name);
    else if (control instanceof HTMLInputElement || control instanceof HTMLSelectElement) control.value = options.get(control.name) ?? "";
  }
}

/** What stands above the records: their number, the links to other pages, and what is missing. @param {Search} search */
function heading(search) {
  const { last, oldest, newest } = search;
  if (!last || !oldest || !newest) return [];
  const command = `ketcd topic consume ${search.query.topic} -n 1`;
  const missing = [
    ...last.leaderless.map((index) => `partition ${index} has no leader: its records are missing`),
    ...last.failed.map(([index, cause]) => `the records of partition ${index} are missing: ${cause}`),
    ...search.tooLarge.map(([index, offset]) => `a record is too large for the web UI: ${command} --partition ${index} --from ${offset}`),
    ...(search.undecoded ? [`records that are not decoded were searched as bytes: ${search.undecoded}`] : []),
  ];
  const pages = search.isComplete && !search.live;
  const links = [
    pages && !oldest.at_start && h("a", { href: here({ next: null, previous: oldest.previous }) }, "Older"),
    pages && !newest.at_end && h("a", { href: here({ next: newest.next, previous: null }) }, "Newer"),
  ];
  const progress =
    !search.isComplete && h("progress", { value: search.searched, max: search.searched + last.left, "aria-label": "searched" });
  return [
    h("p", { class: "links" }, h("span", { class: "faint", role: !search.live && "status" }, search.status()), progress, links),
    h("div", {}, problems(missing)),
  ];
}
