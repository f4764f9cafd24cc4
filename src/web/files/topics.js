// The list of all topics.

import { onlyAllowed } from "./account.js";
import { createAction } from "./actions.js";
import { to } from "./address.js";
import { get } from "./api.js";
import { h, show, state } from "./dom.js";
import { bytes, duration, number } from "./format.js";
import { pauseFor } from "./overview.js";
import { mainTable, search } from "./table.js";

/** @template Row @typedef {import("./table.js").Column<Row>} Column */

/** @type {Column<Usage>[]} */
export const USAGE = [
  { name: "Size", value: (it) => it.size_bytes, cell: size, unit: bytes },
  { name: "Records/s", value: (it) => it.records_per_second, unit: number },
];

/** @type {[Column<ListedTopic>, ...Column<ListedTopic>[]]} */
const TOPICS = [
  { name: "Name", value: (it) => it.name, cell: (it) => h("a", { href: to("topics", it.name) }, it.name), wraps: true },
  { name: "Health", value: (it) => -severity(it), cell: health },
  { name: "Partitions", value: (it) => it.partitions, unit: number },
  { name: "Replicas", value: (it) => it.replication_factor, unit: number },
  { name: "Records", value: (it) => it.records, cell: recordCount, unit: number },
  ...USAGE,
  { name: "Retention", value: (it) => (limits(it).ms < 0 ? Infinity : it.retention_ms), cell: retention },
];

/** Only a cluster with mirrors gets this column. @type {Column<ListedTopic>} */
const MIRROR_OF = { name: "Mirror of", value: (it) => it.mirror?.source_cluster_id ?? "" };

/** @returns {View} */
export function topics() {
  const [list, create] = [h("div"), createAction()];
  /** @type {ListedTopic[] | undefined} */
  let all;
  return {
    title: "Topics",
    elements: [h("div", { class: "actions" }, search("Search topics"), create.element), list],
    async load() {
      create.draw();
      // Counting takes a second: the first list comes without it.
      const rate = all !== undefined;
      all = await get("topics", { rate });
      return rate ? pauseFor(sum(all, (it) => it.partitions)) : 0;
    },
    draw: () =>
      all && show(list, mainTable("Topics", all.some((it) => it.mirror) ? [...TOPICS, MIRROR_OF] : TOPICS, all), onlyAllowed("topics")),
  };
}

/**
 * The brokers know only offsets. Compaction and the markers of transactions leave fewer records than offsets.
 * @param {RecordCount & { cleanup_policy?: string | null }} topic
 */
export function recordCount({ records, records_are_incomplete: isIncomplete, cleanup_policy: policy }) {
  if (records === undefined || (isIncomplete && records === 0)) return "unknown";
  if (isIncomplete) return `${number(records)} or more`;
  return policy?.includes("compact") && records > 0 ? `up to ${number(records)}` : number(records);
}

/** @param {Usage} usage */
export function size({ size_bytes, size_is_incomplete }) {
  if (size_bytes === undefined) return size_is_incomplete ? "unknown" : "-";
  return bytes(size_bytes) + (size_is_incomplete ? " or more" : "");
}

/** @template Row @param {Row[]} rows @param {(row: Row) => number | undefined} amount */
export function sum(rows, amount) {
  return rows.reduce((total, row) => total + (amount(row) ?? 0), 0);
}

/** @param {ListedTopic} topic */
function severity(topic) {
  const withoutWrites = (topic.under_min_isr_partitions ?? 0) + (topic.mirror?.stopped.length ?? 0);
  return topic.leaderless_partitions * 1e10 + withoutWrites * 1e5 + topic.under_replicated_partitions;
}

/** @param {ListedTopic} topic */
function health({ leaderless_partitions: leaderless, under_min_isr_partitions: refusing, under_replicated_partitions: behind, mirror }) {
  if (leaderless > 0) return state(false, `${leaderless} without leader`);
  if (refusing) return state(false, `${refusing} refusing writes`);
  if (mirror?.stopped.length) return state(false, `${mirror.stopped.length} no longer copied`);
  return behind > 0 ? state(false, `${behind} under-replicated`) : state(true, "ok");
}

/** The limits that have an effect; -1 is none. @param {ListedTopic} topic */
function limits(topic) {
  const { cleanup_policy: policy, retention_ms: ms = -1, retention_bytes: size = -1 } = topic;
  return policy?.includes("delete") ? { ms, size } : { ms: -1, size: -1 };
}

/** @param {ListedTopic} topic */
function retention(topic) {
  if (topic.cleanup_policy === undefined) return "-";
  const { ms, size } = limits(topic);
  const parts = [topic.cleanup_policy.includes("compact") && "compact", ms >= 0 && duration(ms), size >= 0 && bytes(size)];
  return parts.filter(Boolean).join(", ") || "forever";
}
