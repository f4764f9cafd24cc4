// All topics, one topic, and the last change of one partition.

import { createAction } from "./actions.js";
import { to } from "./address.js";
import { get } from "./api.js";
import { facts, h, problems, show, state, unknown } from "./dom.js";
import { bytes, count, duration, number, stateLabel } from "./format.js";
import { groupsTable, lagPause } from "./groups.js";
import { pauseFor } from "./overview.js";
import { SETTINGS } from "./settings.js";
import { mainTable, search, table } from "./table.js";

/** @template Row @typedef {import("./table.js").Column<Row>} Column */

/** @type {Column<Usage>[]} */
const USAGE = [
  { name: "Size", value: (it) => it.size_bytes, cell: size, unit: bytes },
  { name: "Records/s", value: (it) => it.records_per_second, unit: number },
];

/** @type {Column<Partition>[]} */
const TIERS = [
  { name: "Local start", value: (it) => it.tiers?.local_start, unit: String },
  { name: "Local size", value: (it) => it.tiers?.local_size_bytes, unit: bytes },
  { name: "Remote size", value: (it) => it.tiers?.remote?.size_bytes, unit: bytes },
];

/** @type {[Column<ListedTopic>, ...Column<ListedTopic>[]]} */
const TOPICS = [
  { name: "Name", value: (it) => it.name, cell: (it) => h("a", { href: to("topics", it.name) }, it.name), wraps: true },
  { name: "Health", value: (it) => -severity(it), cell: health },
  { name: "Partitions", value: (it) => it.partitions, unit: number },
  { name: "Replicas", value: (it) => it.replication_factor, unit: number },
  ...USAGE,
  { name: "Retention", value: (it) => (limits(it).ms < 0 ? Infinity : it.retention_ms), cell: retention },
];

/** @returns {View} */
export function topics() {
  const [list, create] = [h("div"), createAction()];
  /** @type {ListedTopic[] | undefined} */
  let all;
  return {
    title: "Topics",
    elements: [search("Search topics"), create.element, list],
    async load() {
      create.draw();
      // Counting takes a second: the first list comes without it.
      const rate = all !== undefined;
      all = await get("topics", { rate });
      return rate ? pauseFor(sum(all, (it) => it.partitions)) : 0;
    },
    draw: () => all && show(list, mainTable("Topics", TOPICS, all)),
  };
}

/** @param {Usage} usage */
function size({ size_bytes, size_is_incomplete }) {
  if (size_bytes === undefined) return size_is_incomplete ? "unknown" : "-";
  return bytes(size_bytes) + (size_is_incomplete ? " or more" : "");
}

/** @template Row @param {Row[]} rows @param {(row: Row) => number | undefined} amount */
function sum(rows, amount) {
  return rows.reduce((total, row) => total + (amount(row) ?? 0), 0);
}

/** @param {ListedTopic} topic */
function severity(topic) {
  return topic.leaderless_partitions * 1e10 + (topic.under_min_isr_partitions ?? 0) * 1e5 + topic.under_replicated_partitions;
}

/** @param {Partition[]} partitions */
function refusedWrites(partitions) {
  const refusing = partitions.filter((it) => it.under_min_isr).length;
  const cause = "fewer replicas are in sync than min.insync.replicas asks for; see ketcd cluster health";
  return refusing > 0 && problems([`writes with acks=all are refused in ${count(refusing, "partition")}: ${cause}`]);
}

/** @param {ListedTopic} topic */
function health({ leaderless_partitions: leaderless, under_min_isr_partitions: refusing, under_replicated_partitions: behind }) {
  if (leaderless > 0) return state(false, `${leaderless} without leader`);
  if (refusing) return state(false, `${refusing} refusing writes`);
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

/** @param {string} name @returns {View} */
export function topic(name) {
  const content = h("div");
  /** @type {Topic | undefined} */
  let described;
  /** Or why they are unknown. @type {Setting[] | string} */
  let settings = [];
  /** @type {GroupLag[] | string} */
  let groups = "loading …";
  return {
    title: `Topic ${name}`,
    elements: [h("p", { class: "links" }, h("a", { href: to("topics", name, "records") }, "Records")), content],
    async load() {
      const rate = described !== undefined;
      [described] = await get("topic", { topic: name, rate });
      const why = (/** @type {Error} */ error) => error.message;
      const setFirst = (/** @type {Setting[]} */ all) =>
        all.sort((a, b) => Number(a.source === "default") - Number(b.source === "default"));
      settings = await get("settings", { topic: name }).then(setFirst, why);
      if (!rate) return 0;
      groups = await get("lag", { topic: name }).catch(why);
      return Math.max(pauseFor(described.partitions.length), typeof groups === "string" ? 0 : lagPause(groups));
    },
    draw() {
      if (!described) return;
      const { partitions } = described;
      const summary = facts({
        Partitions: number(partitions.length),
        Replicas: described.replication_factor,
        "Size of all replicas": size({
          size_bytes: sum(partitions, (it) => it.size_bytes),
          size_is_incomplete: partitions.some((it) => it.size_is_incomplete),
        }),
        "Records/s": partitions.some((it) => it.records_per_second != null) ? number(sum(partitions, (it) => it.records_per_second)) : null,
        Id: described.id,
      });
      const tiers = partitions.some((it) => it.tiers) ? TIERS : [];
      const rows = mainTable("Partitions", [...partitionColumns(name), ...tiers], partitions);
      const note = (/** @type {string} */ text) => h("p", { class: "faint" }, text);
      show(
        content,
        [summary, h("div", {}, refusedWrites(partitions)), h("h2", {}, "Partitions"), ...rows],
        [h("h2", {}, "Consumer groups"), typeof groups === "string" ? note(groups) : groupsTable(groups)],
        [h("h2", {}, "Settings"), typeof settings === "string" ? note(settings) : table("Settings", SETTINGS, settings)],
      );
    },
  };
}

/** @param {string} name @returns {[Column<Partition>, ...Column<Partition>[]]} */
function partitionColumns(name) {
  const inSync = (/** @type {Partition} */ { isr, replicas }) => {
    const missing = replicas.filter((replica) => !isr.includes(replica));
    return missing.length > 0 ? [`${isr.join(", ")} `, state(false, `not ${missing.join(", ")}`)] : isr.join(", ");
  };
  const why = (/** @type {Partition} */ { partition }) =>
    h("a", { href: to("topics", name, partition), "aria-label": `why partition ${partition} changed last` }, "why");
  return [
    { name: "Partition", value: (it) => it.partition },
    { name: "Leader", value: (it) => it.leader, cell: (it) => [it.leader ?? state(false, "none"), " · ", why(it)] },
    { name: "Replicas", value: (it) => it.replicas.join(", ") },
    { name: "In sync", value: (it) => it.isr.length, cell: inSync },
    { name: "Start offset", value: (it) => it.start_offset, unit: String },
    { name: "End offset", value: (it) => it.end_offset, cell: (it) => it.end_offset ?? unknown(it.error), unit: String },
    ...USAGE,
  ];
}

/** @type {Column<Why["replicas"][number]>[]} */
const REPLICAS = [
  { name: "Broker", value: (it) => (it.preferred ? `${it.broker} (preferred)` : it.broker) },
  { name: "Broker state", value: (it) => stateLabel(it.state) },
  { name: "ISR/ELR", value: (it) => it.member },
  { name: "Data", value: (it) => it.standing && stateLabel(it.standing) },
];

/** @type {Column<Why["audit"][number]>[]} */
const AUDIT = [
  { name: "Time", value: (it) => it.at },
  { name: "Changed by", value: (it) => it.who, wraps: true },
  { name: "Change", value: (it) => it.what, wraps: true },
];

/** @param {string} name @param {string} index @returns {View} */
export function partition(name, index) {
  const content = h("div");
  /** @type {Why | undefined} */
  let why;
  const links = [
    h("a", { href: to("topics", name) }, "Topic"),
    h("a", { href: `${to("topics", name, "records")}?partition=${encodeURIComponent(index)}` }, "Records"),
  ];
  return {
    title: `Partition ${name}-${index}`,
    elements: [h("p", { class: "links" }, links), content],
    async load() {
      why = await get("why", { topic: name, partition: index });
      return pauseFor(1);
    },
    draw() {
      if (!why) return;
      show(
        content,
        facts({ Leader: why.led ? why.leader : state(false, "none"), "Leader epoch": why.leader_epoch, "Last change": why.why }),
        problems(why.recovering ? ["records may have been lost: the leader has not completed its recovery yet"] : []),
        why.adding.length + why.removing.length > 0 && h("p", {}, `Reassigning: adding [${why.adding}], removing [${why.removing}].`),
        [h("h2", {}, "Replicas"), table("Replicas", REPLICAS, why.replicas)],
        [h("h2", {}, "Requested changes"), table("Requested changes", AUDIT, why.audit)],
      );
    },
  };
}
