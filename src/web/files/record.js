// One record, which has an address of its own.

import { loginHint } from "./account.js";
import { query, to } from "./address.js";
import { get } from "./api.js";
import { h, problems, show } from "./dom.js";
import { commonForm } from "./format.js";
import { RecordTable } from "./record-table.js";
import { missingRecords } from "./records.js";

/** The record does not change, but its transaction or the session may end. */
const PAUSE_MS = 10_000;

/** @param {string} topic @param {string} partition @param {string} offset @returns {View} */
export function record(topic, partition, offset) {
  const content = h("div");
  const table = new RecordTable(topic, content, true);
  const around = h("a", { href: to("topics", topic, "records") + query({ partition, from: offset }) }, "Records from this offset on");
  /** @type {Found | undefined} */
  let found;
  return {
    title: `Record ${offset} of ${topic}-${partition}`,
    elements: [h("p", { class: "links" }, h("a", { href: to("topics", topic) }, `Topic ${topic}`), around), content],
    needsLogin: true,
    async load() {
      if (!/^\d+\/\d+$/.test(`${partition}/${offset}`)) throw new Error("the address of a record ends with its partition and its offset");
      if (loginHint("")) return Infinity;
      found = await get("records", { topic, partition, from: offset, limit: 1 });
      return PAUSE_MS;
    },
    draw() {
      if (!found) return show(content, loginHint("records"));
      const records = found.records.filter((it) => it.offset === Number(offset));
      const forms = { chosen: null, key: commonForm(records.map((it) => it.key)), value: commonForm(records.map((it) => it.value)) };
      const causes = missingRecords(topic, { ...found, too_large: found.too_large.filter(([, at]) => at === Number(offset)) });
      const none = "the partition has no record at this offset: it is deleted, compacted, not written yet, or the marker of a transaction";
      show(content, table.element(records, forms) ?? problems(causes.length > 0 ? causes : [none]));
    },
  };
}
