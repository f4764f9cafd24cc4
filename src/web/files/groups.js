// All groups, and one group with its lag since the view was opened.

import { onlyAllowed } from "./account.js";
import { resetAction } from "./actions.js";
import { to } from "./address.js";
import { get, paced } from "./api.js";
import { deleteGroupAction } from "./destructive.js";
import { age, brokerId, facts, h, problems, show, state, unknown } from "./dom.js";
import { count, duration, number, short } from "./format.js";
import { pauseFor } from "./overview.js";
import { SPAN_MS, plot } from "./plot.js";
import { STILL_AFTER_MS, Standstills } from "./standstills.js";
import { mainTable, search, table } from "./table.js";
import { sum } from "./topics.js";

/** @template Row @typedef {import("./table.js").Column<Row>} Column */

/** The lag of a partition can cost a fetch. */
const COST_OF_LAG = 10;

/** @param {Group} group @returns {Column<Group["members"][number]>[]} */
function memberColumns(group) {
  /** @type {Column<Group["members"][number]>} */
  const standby = { name: "Standby", value: (it) => partitionsText(it.standby), wraps: true };
  return [
    { name: "Client", value: (it) => it.client, wraps: true },
    { name: "Host", value: (it) => it.host },
    { name: "Partitions", value: (it) => partitionsText(it.assignment), wraps: true },
    ...(group.type === "streams" ? [standby] : []),
    { name: "Member", value: (it) => it.member, wraps: true },
  ];
}

/** @param {Record<string, number[]> | null | undefined} byTopic */
function partitionsText(byTopic) {
  return Object.entries(byTopic ?? {})
    .map(([topic, partitions]) => `${topic}: ${partitions.join(", ")}`)
    .join("; ");
}

/** @type {Column<Rebalance>[]} */
const REBALANCES = [
  { name: "Time (UTC)", value: (it) => it.at },
  { name: "Reason", value: (it) => it.reason, wraps: true },
  { name: "Member", value: (it) => it.member, wraps: true },
  { name: "The client's reason", value: (it) => it.client_reason, wraps: true },
];

/** `null` if no partition has a known lag. @param {GroupLag | undefined} lag */
function recordsBehind(lag) {
  return lag && lag.unknown_partitions < lag.partitions.length ? lag.lag : null;
}

/** The lag if the group has read nothing where it has committed nothing. Tables are sorted by it. @param {GroupLag | undefined} lag */
function mostBehind(lag) {
  const uncommitted = sum(lag?.partitions ?? [], (it) => it.lag_max);
  return uncommitted > 0 ? (lag?.lag ?? 0) + uncommitted : recordsBehind(lag);
}

/** @param {GroupLag | undefined} lag */
function lagText(lag) {
  const most = mostBehind(lag);
  if (!lag || most === null) return unknown(lag?.error);
  const isOpen = lag.has_hidden_topics || lag.partitions.some((it) => it.lag === null && it.lag_max === undefined);
  if (isOpen) return `${number(lag.lag)} or more`;
  return most > lag.lag ? `${number(lag.lag)} to ${number(most)}` : number(lag.lag);
}

/** Of the partition that is farthest behind. @param {GroupLag | undefined} lag */
function msBehind(lag) {
  const known = (lag?.partitions ?? []).flatMap((partition) => partition.behind_ms ?? []);
  return known.length > 0 ? known.reduce((a, b) => Math.max(a, b)) : null;
}

/** @param {GroupLag | undefined} lag */
function behindText(lag) {
  const ms = msBehind(lag);
  return ms === null ? "-" : duration(ms) + (lag?.partitions.some((it) => it.behind_ms === null) ? " or more" : "");
}

/** The lags of all groups, which the list of groups and the tab of a topic show. */
class Lags {
  /** @type {Map<string, GroupLag>} */
  byGroup = new Map();
  #standstills = new Standstills();

  /** Returns the milliseconds until the next time. @param {string} [topic] */
  async load(topic) {
    const found = await get("lag", { topic });
    this.byGroup = new Map(found.map((lag) => [lag.group, lag]));
    this.#standstills.note(found);
    return pauseFor(COST_OF_LAG * sum(found, (lag) => 1 + lag.partitions.length));
  }

  /** @returns {[Column<{ group: string, state: string }>, ...Column<{ group: string, state: string }>[]]} */
  columns() {
    const lag = (/** @type {{ group: string }} */ { group }) => this.byGroup.get(group);
    const marked = (/** @type {{ group: string }} */ row) =>
      (lag(row)?.partitions ?? []).filter((it) => it.warning || this.#standstills.of(row.group, it)).length;
    const marks = (/** @type {number} */ partitions) => (partitions > 0 ? state(false, `check ${count(partitions, "partition")}`) : "-");
    return [
      { name: "Name", value: (it) => it.group, cell: (it) => h("a", { href: to("groups", it.group) }, it.group), wraps: true },
      { name: "Lag", value: (it) => mostBehind(lag(it)), cell: (it) => lagText(lag(it)), unit: number },
      { name: "Progress", value: (it) => -marked(it), cell: (it) => marks(marked(it)) },
      { name: "Behind", value: (it) => msBehind(lag(it)), cell: (it) => behindText(lag(it)), unit: duration },
      { name: "State", value: (it) => it.state },
    ];
  }
}

/** The groups that read one topic. @param {string} topic @returns {Tab} */
export function groupsTab(topic) {
  const [content, lags] = [h("div"), new Lags()];
  /** @type {{ at: number, pause: number } | undefined} */
  let loaded;
  // The lag of many groups costs more than the figures of the topic, so it is loaded less often.
  const pace = paced(async () => {
    const pause = await lags.load(topic);
    loaded = { at: Date.now(), pause };
    return pause;
  });
  return {
    elements: [content],
    load: pace.load,
    draw() {
      const readers = [...lags.byGroup.values()].filter((lag) => lag.partitions.length > 0);
      if (loaded) show(content, table("Consumer groups", lags.columns(), readers), onlyAllowed("groups"), age(loaded.at, loaded.pause));
    },
  };
}

/** @returns {View} */
export function groups() {
  const [list, lags] = [h("div"), new Lags()];
  /** @type {ListedGroup[] | undefined} */
  let all;
  /** @type {[Column<ListedGroup>, ...Column<ListedGroup>[]]} */
  const columns = [...lags.columns(), { name: "Type", value: (it) => it.type }];
  return {
    title: "Groups",
    elements: [search("Search groups"), list],
    async load() {
      // With many groups their lag takes long: the first list comes without it.
      const isFirst = all === undefined;
      all = await get("groups");
      return isFirst ? 0 : lags.load();
    },
    draw: () => all && show(list, mainTable("Groups", columns, all), onlyAllowed("groups")),
  };
}

/** @param {PartitionLag} partition */
function nameOf({ topic, partition }) {
  return `${topic}-${partition}`;
}

/** @param {string} name @returns {View} */
export function group(name) {
  const summary = h("div");
  const tables = h("div");
  const reset = resetAction(name);
  const deletion = deleteGroupAction(name);
  const actions = h("div", { class: "actions" }, reset.element, deletion.element);
  const [inRecords, inTime] = [
    plot("Lag in records", ["known lag"], short),
    plot("Lag in time", ["oldest unread record"], duration, 15_000),
  ];
  const standstills = new Standstills();
  const stillMs = (/** @type {PartitionLag} */ partition) => standstills.of(name, partition);
  /** @type {{ at: number, records: number | null, ms: number | null }[]} */
  let history = [];
  /** @type {Group | undefined} */
  let described;
  /** @type {GroupLag | undefined} */
  let lag;
  return {
    title: `Group ${name}`,
    subject: { group: name },
    elements: [summary, actions, h("div", { class: "plots" }, inRecords.element, inTime.element), tables],
    async load() {
      [described] = await get("group", { group: name });
      [lag] = await get("lag", { group: name });
      const [now, partitions] = [Date.now(), lag?.partitions ?? []];
      history = [...history.filter(({ at }) => at > now - SPAN_MS), { at: now, records: recordsBehind(lag), ms: msBehind(lag) }];
      standstills.note(lag ? [lag] : []);
      return pauseFor(COST_OF_LAG * partitions.length);
    },
    draw() {
      if (!described || !lag) return;
      const still = lag.partitions.filter(stillMs).length;
      const { state: State, type: Type, members } = described;
      const Coordinator = brokerId(described.coordinator);
      const stuck = still > 0 ? state(false, number(still)) : 0;
      const figures = facts({ State, Members: members.length, Lag: lagText(lag), "Partitions that do not move": stuck, Type, Coordinator });
      show(summary, figures, lag.has_hidden_topics && problems(["the group also reads topics that you may not see: their lag is missing"]));
      reset.draw(lag.partitions.map((partition) => partition.topic));
      deletion.draw();
      inRecords.set(history.map(({ at, records }) => [at, records]));
      inTime.set(history.map(({ at, ms }) => [at, ms]));
      const partitions = mainTable("Partitions", partitionColumns(stillMs), lag.partitions);
      show(
        tables,
        [h("h2", {}, "Partitions"), ...partitions],
        [h("h2", {}, "Members"), table("Members", memberColumns(described), members)],
        described.rebalances && [h("h2", {}, "Last rebalances"), table("Rebalances", REBALANCES, described.rebalances.toReversed())],
      );
    },
  };
}

/** @param {(partition: PartitionLag) => number} stillMs @returns {[Column<PartitionLag>, ...Column<PartitionLag>[]]} */
function partitionColumns(stillMs) {
  const progress = (/** @type {PartitionLag} */ partition) => {
    const ms = stillMs(partition);
    const open = partition.open_transaction;
    if (partition.error) return state(false, partition.error);
    if (partition.end === null) return state(false, "the partition has no leader, or is deleted");
    if (partition.warning) return state(false, partition.warning + (ms > 0 ? `; has not moved for ${duration(ms)}` : ""));
    // A busy producer always has a transaction open, which explains nothing while it is young.
    if (open && (ms > 0 || (open.age_ms ?? 0) >= STILL_AFTER_MS)) return state(false, transactionText(open));
    if (ms > 0) return state(false, `has not moved for ${duration(ms)}`);
    return partition.lag === 0 || partition.has_read_all ? state(true, "at the end") : "-";
  };
  return [
    { name: "Partition", value: nameOf, cell: (it) => h("a", { href: to("topics", it.topic, it.partition) }, nameOf(it)), wraps: true },
    { name: "Lag", value: (it) => it.lag ?? it.lag_max, cell: partitionLagText, unit: number },
    { name: "Progress", value: (it) => -stillMs(it) - Number(Boolean(it.warning)), cell: progress, wraps: true },
    { name: "Consumer", value: consumers, wraps: true },
    { name: "Behind", value: (it) => it.behind_ms, unit: duration },
    { name: "Committed", value: (it) => it.committed, unit: String },
    { name: "End offset", value: (it) => it.end, unit: String },
  ];
}

/** @param {PartitionLag} partition */
function partitionLagText({ lag, lag_max }) {
  return lag !== null ? number(lag) : lag_max === undefined ? "unknown" : `up to ${number(lag_max)}`;
}

/** Several members of a share group may hold one partition. @param {PartitionLag} partition */
function consumers(partition) {
  const all = partition.client === null ? [] : [partition, ...(partition.other_consumers ?? [])];
  return all.map(({ client, host }) => `${client} on ${host}`).join(", ") || "none";
}

/** @param {OpenTransaction} open */
function transactionText({ transactional_id: id, producer_id: producer, age_ms: age, last_stable_offset: offset }) {
  const name = id !== null ? `transaction "${id}"` : producer !== null ? `a transaction of producer ${producer}` : "a transaction";
  return `${name} is open${age === null ? "" : ` for ${duration(age)}`}: read_committed stops at the last stable offset, ${offset}`;
}
