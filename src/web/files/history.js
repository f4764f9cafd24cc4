// The history of changes: who has changed what.

import { loginHint } from "./account.js";
import { address, fill, here } from "./address.js";
import { get } from "./api.js";
import { field, form, h, problems, show } from "./dom.js";
import { count } from "./format.js";
import { table } from "./table.js";

const PAUSE_MS = 10_000;
/** The number of entries that are shown at first, and the most that the broker returns. */
const ENTRIES = 100;
const ENTRIES_MAX = 10_000;

/** @type {import("./table.js").Column<Change>[]} */
export const CHANGES = [
  { name: "Time (UTC)", value: (it) => it.at },
  { name: "Changed by", value: (it) => it.who, wraps: true },
  { name: "Change", value: (it) => it.what, wraps: true },
];

/** What the address asks for. */
function wanted() {
  const { options } = address();
  const [text, user, topic, group] = ["text", "user", "topic", "group"].map((name) => options.get(name));
  return { text, user, topic, group, most: Number(options.get("most")) || ENTRIES };
}

/** @param {() => void} reload @returns {View} */
export function history(reload) {
  const labels = { text: "Text", user: "Changed by user", topic: "Topic", group: "Group" };
  const filters = form(
    (values) => (location.hash = here({ ...values, user: values.user?.trim(), topic: values.topic?.trim(), most: null })),
    ...Object.entries(labels).map(([name, label]) => field(label, h("input", { name }))),
    h("button", {}, "Show"),
  );
  fill(filters);
  const content = h("div");
  /** @type {Changes | undefined} */
  let changes;
  let asked = JSON.stringify(wanted());
  return {
    title: "History",
    elements: [filters, content],
    needsLogin: true,
    async load() {
      filters.hidden = Boolean(loginHint(""));
      if (filters.hidden) return Infinity;
      const key = asked;
      const found = await get("history", wanted());
      if (key === asked) changes = found;
      return PAUSE_MS;
    },
    draw() {
      if (asked !== JSON.stringify(wanted())) {
        [asked, changes] = [JSON.stringify(wanted()), undefined];
        fill(filters);
        reload();
      }
      show(content, changes ? entries(changes) : loginHint("the history"));
    },
  };
}

/** The newest entry comes first. @param {Changes} changes */
function entries({ entries, left_out, begins, has_gaps }) {
  const most = Math.min(wanted().most * 10, ENTRIES_MAX);
  const more = entries.length < most && h("a", { href: here({ most }) }, "Show more");
  return [
    h("div", {}, has_gaps && problems(["the history was full, and lacks old changes of some users"])),
    table("Changes", CHANGES, entries.toReversed()),
    left_out > 0 && h("p", { class: "links" }, `This list leaves out ${count(left_out, "earlier change")}.`, more),
    begins !== null && h("p", { class: "faint" }, `The history begins at ${begins}.`),
  ];
}
