// The records of a topic.

import { loginHint } from "./account.js";
import { ROLES, produceAction } from "./actions.js";
import { address, fill, here } from "./address.js";
import { field, form, h, problems, select, show } from "./dom.js";
import { commonForm, count } from "./format.js";
import { Search } from "./record-search.js";
import { RecordTable } from "./record-table.js";

const LIVE_PAUSE_MS = 1_000;
/** Lets a long search leave time for the broker's clients. */
const SEARCH_PAUSE_MS = 200;
/** The options of the address that lead back to the first page of a search. */
const FIRST_PAGE = { next: null, previous: null, expanded: null };

/** @param {{ name: string, sumOfEnds: number, topic?: Topic }} summary @param {() => void} reload @returns {Tab} */
export function records(summary, reload) {
  const topic = summary.name;
  let search = new Search(topic);
  /** The id of the topic, and its partitions that could not be read, at the last load. @type {{ id: string, failing: string } | undefined} */
  let seen;
  const showNew = h("button", { type: "button", class: "small", hidden: true }, "Show new records");
  const common = { key: "text", value: "text" };
  const withSchema = new Set();
  const choices = choicesForm();
  const list = h("div");
  const table = new RecordTable(topic, list);
  const isPaused = () => search.live && search.isComplete && search.records.some((record) => table.isExpanded(record));
  const produced = () => (search.live || !search.showsNewest || !search.newest?.at_end ? reload() : restart());
  const produce = produceAction(topic, produced, () => Boolean(summary.topic?.mirror));
  // The same choices again show what is new.
  choices.addEventListener("submit", restart);
  showNew.addEventListener("click", restart);

  function restart() {
    location.replace(here(FIRST_PAGE));
    begin();
  }

  /** Brings the page in line with the topic's latest description. @param {Topic} described */
  function compareWith({ id, partitions }) {
    const failing = partitions.flatMap((it) => (it.end_offset === null ? [it.partition] : [])).join();
    const isRecreated = seen !== undefined && id !== seen.id;
    const hasPartitionBack = failing !== seen?.failing && search.lacksWorking(partitions);
    seen = { id, failing };
    if (isRecreated) location.replace(here(FIRST_PAGE));
    if (isRecreated || hasPartitionBack) search = new Search(topic);
    search.dropDeleted(partitions);
  }

  function begin() {
    search = new Search(topic);
    showNew.hidden = true;
    show(list);
    reload();
  }

  function draw() {
    const chosen = address().options.get("form");
    const isOtherSearch = search.key !== Search.key();
    fill(choices, isOtherSearch ? "input, select" : "[name=form]");
    if (isOtherSearch) return begin();
    search.fixAddress();

    for (const role of ROLES) {
      const undecoded = search.records.filter((it) => !it[`${role}_decoded`]).map((it) => it[role]);
      // A page without records says nothing about the topic.
      if (undecoded.some((data) => data !== null)) common[role] = commonForm(undecoded);
      if (undecoded.length < search.records.length) withSchema.add(role);
      produce.suggestForm(role, withSchema.has(role) ? "automatic" : common[role]);
    }

    const rows = table.element(search.showsNewestFirst ? search.records.toReversed() : search.records, { ...common, chosen });
    show(list, loginHint("records") || [...heading(search, isPaused()), rows, rows && h("p", { class: "links" }, pageLinks(search))]);
  }

  return {
    elements: [choices, showNew, list],
    actions: [produce],
    needsLogin: true,
    async load() {
      choices.hidden = Boolean(loginHint(""));
      if (choices.hidden) return Infinity;

      // A live search notices a new topic before the description does.
      if (summary.topic && !search.live) compareWith(summary.topic);
      search.sumOfEnds ??= summary.sumOfEnds;
      if (search.isComplete) await search.updateTransactions();
      if (isPaused()) return LIVE_PAUSE_MS;
      if (!search.isComplete || search.live) await search.advance();
      if (search.isOutdated) {
        search = search.successor();
        await search.advance();
      }
      const hasNewer = summary.sumOfEnds > (search.sumOfEnds ?? Infinity) || search.newest?.at_end === false;
      showNew.hidden = !search.showsNewest || search.live || !hasNewer;
      return search.hasMore ? SEARCH_PAUSE_MS : search.live ? LIVE_PAUSE_MS : Infinity;
    },
    draw,
    restart,
  };
}

function choicesForm() {
  const shownAs = select("form", { "": "automatic", text: "text", json: "JSON", hex: "hex", integer: "integer" });
  const live = h("input", { type: "checkbox", name: "live" });
  const submit = (/** @type {Record<string, string>} */ values) => {
    const trimmed = Object.fromEntries(Object.entries(values).map(([name, value]) => [name, value.trim()]));
    location.hash = here({ live: null, exact: null, ...FIRST_PAGE, ...trimmed });
    fill(element);
  };
  const element = form(
    submit,
    field("Word", h("input", { type: "search", name: "word", maxlength: 200 })),
    h("label", {}, h("input", { type: "checkbox", name: "exact" }), "Exact"),
    field("Search in", select("in", { "": "anything", key: "key", header: "headers", value: "value" })),
    field("Field or header", h("input", { name: "name", maxlength: 200, placeholder: "any; customer.id" })),
    field("From offset or time (UTC)", h("input", { name: "from", placeholder: "newest; start, 42, 10m" })),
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

/** Why records are missing in a response. @param {string} topic @param {Found} found */
export function missingRecords(topic, { leaderless, failed, too_large }) {
  const command = `ketcd topic consume ${topic} -n 1`;
  return [
    ...leaderless.map((index) => `partition ${index} has no leader: its records are missing`),
    ...failed.map(([index, cause]) => `the records of partition ${index} are missing: ${cause}`),
    ...too_large.map(([index, offset]) => `a record is too large for the web UI: ${command} --partition ${index} --from ${offset}`),
  ];
}

/** @param {Search} search */
function pageLinks({ isComplete, live, oldest, newest, pushedOut }) {
  if (!isComplete || !oldest || !newest) return [];
  if (live)
    return [pushedOut > 0 && h("a", { href: here({ ...FIRST_PAGE, live: null, next: oldest.previous }) }, "Read them from the first")];
  return [
    !oldest.at_start && h("a", { href: here({ ...FIRST_PAGE, previous: oldest.previous }) }, "Older"),
    !newest.at_end && h("a", { href: here({ ...FIRST_PAGE, next: newest.next }) }, "Newer"),
  ];
}

/** What stands above the records: their number, the links to other pages, and what is missing. @param {Search} search @param {boolean} isPaused */
function heading(search, isPaused) {
  const { last, skipped } = search;
  if (!last) return [];
  const missing = [
    ...missingRecords(search.query.topic, { ...last, too_large: search.tooLarge }),
    ...hints(search),
    ...(search.deleted > 0 ? [`Live has missed ${count(search.deleted, "record")}, which the topic no longer has`] : []),
    ...(search.undecoded ? [`records that are not decoded were searched as bytes: ${search.undecoded}`] : []),
  ];
  const progress =
    !search.isComplete && h("progress", { value: search.searched, max: search.searched + last.left, "aria-label": "searched" });
  const status = h("span", { class: "faint", role: !search.live && "status" }, search.status(isPaused));
  return [h("p", { class: "links" }, status, progress, pageLinks(search)), h("div", {}, problems(missing), skipped && skipNote(skipped))];
}

/** Why the page has fewer records than the user may expect. @param {Search} search */
function hints({ last, records, isComplete, query, edges, hasFilter, hasLostRows, newest }) {
  const isEmpty = isComplete && records.length === 0;
  const isDeleted = hasLostRows || (isEmpty && !hasFilter && edges.previous && newest?.at_end === false);
  const lines = [
    last?.hint,
    isDeleted && "records of this page are deleted from the topic",
    isEmpty && query.name && "no record matches; a field of JSON is written like `customer.id` or `items[0].sku`",
  ];
  return lines.flatMap((line) => line || []);
}

/** @param {import("./record-search.js").Skipped} skipped */
function skipNote({ records, next }) {
  const link = h("a", { href: here({ ...FIRST_PAGE, live: null, next }) }, "Read on from the first skipped record");
  return h("div", { class: "card problems" }, h("p", {}, `Live has skipped ${count(records, "record")} to keep up with the topic. `, link));
}
