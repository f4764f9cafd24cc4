// The cluster with its health, its traffic and its brokers; and one broker.

import { session } from "./account.js";
import { to } from "./address.js";
import { get } from "./api.js";
import { brokerId, facts, h, problems, show, state } from "./dom.js";
import { bytes, number, short, stateLabel, timeOfDay } from "./format.js";
import { SPAN_MS, plot } from "./plot.js";
import { SETTINGS } from "./settings.js";
import { mainTable, search, table } from "./table.js";

/** A sample has the traffic of this time before it. */
const SAMPLE_MS = 5_000;

/**
 * The time until a view is loaded again. The brokers' work grows with the partitions, so the pause does too.
 * @param {number} partitions
 */
export function pauseFor(partitions) {
  return 3_000 + partitions;
}

/** @returns {View} */
export function overview() {
  const [health, gapNotes, brokers] = [h("div"), h("div"), h("div")];
  const records = plot("Records per second", ["in", "out"], short);
  const volume = plot("Bytes per second", ["in", "out"], bytes, 1);
  /** @type {Cluster | undefined} */
  let cluster;
  /** @type {Sample[]} */
  let traffic = [];
  const plots = h("div", { class: "plots" }, records.element, volume.element);
  const rest = h("div", { hidden: true }, plots, gapNotes, h("h2", {}, "Brokers"), brokers);
  return {
    title: "Overview",
    elements: [health, rest],
    async load() {
      if (session.access?.overview === false) {
        location.replace(to("topics"));
        return Infinity;
      }

      cluster = await get("cluster");
      // The health matters more, and names the cause.
      traffic = merged(traffic, await get("traffic").catch(() => traffic));
      return pauseFor(cluster.partitions);
    },
    draw() {
      if (!cluster) return;
      rest.hidden = false;
      const warnings = cluster.warnings.map((text) => `warning: ${text}`);
      show(health, summary(cluster), h("div", { role: "status" }, problems([...cluster.problems, ...warnings])));
      const spans = incompleteSpans(traffic);
      records.set(
        traffic.map((sample) => [sample.at_ms, sample.records_in, sample.records_out]),
        spans,
      );
      volume.set(
        traffic.map((sample) => [sample.at_ms, sample.bytes_in, sample.bytes_out]),
        spans,
      );
      show(gapNotes, spans.length > 0 && gapNote(spans));
      show(brokers, brokerTable(cluster));
    },
  };
}

/** A broker loses its samples when it stops, so the sums that were loaded with them stay. @param {Sample[]} known @param {Sample[]} loaded */
function merged(known, loaded) {
  const missing = (/** @type {Sample} */ sample) => sample.missing_brokers?.length ?? 0;
  const samples = new Map(loaded.map((sample) => [sample.at_ms, sample]));
  const newest = loaded.at(-1)?.at_ms ?? 0;
  for (const old of known.filter(({ at_ms }) => at_ms > newest - SPAN_MS)) {
    const again = samples.get(old.at_ms);
    if (!again || missing(old) < missing(again)) samples.set(old.at_ms, old);
  }
  return [...samples.values()].sort((a, b) => a.at_ms - b.at_ms);
}

/** The spans of time whose sums lack some brokers. @param {Sample[]} samples */
function incompleteSpans(samples) {
  /** @type {(import("./plot.js").Span & { brokers: number[] })[]} */
  const spans = [];
  for (const { at_ms, missing_brokers: brokers } of samples) {
    const last = spans.at(-1);
    if (!brokers) continue;
    if (last?.to === at_ms - SAMPLE_MS && String(last.brokers) === String(brokers)) last.to = at_ms;
    else spans.push({ from: at_ms - SAMPLE_MS, to: at_ms, brokers });
  }
  return spans;
}

/** @param {ReturnType<typeof incompleteSpans>} spans */
function gapNote(spans) {
  const parts = spans.map(({ from, to, brokers }) => {
    return `${brokers.length > 1 ? "brokers" : "broker"} ${brokers.join(", ")} from ${timeOfDay(from)} to ${timeOfDay(to)}`;
  });
  return h("p", { class: "faint" }, `The shaded spans lack the figures of ${parts.join(", and of ")}. The traffic may have been higher.`);
}

/** @param {Cluster} cluster */
function summary(cluster) {
  return facts({
    Health: state(cluster.healthy, cluster.healthy ? "healthy" : "not healthy"),
    Brokers: cluster.brokers.filter((broker) => !broker.fenced).length,
    Topics: number(cluster.topics),
    Partitions: number(cluster.partitions),
    Cluster: cluster.cluster_id,
  });
}

/** @param {Cluster} cluster */
function brokerTable({ brokers, controller }) {
  /** @type {import("./table.js").Column<Broker>[]} */
  const columns = [
    {
      name: "Broker",
      value: (it) => it.id,
      cell: (it) => [
        h("a", { href: to("brokers", it.id), "aria-label": `broker ${it.id}` }, brokerId(it.id)),
        it.id === controller && " (controller)",
      ],
    },
    { name: "State", value: (it) => it.state, cell: (it) => state(it.state === "ok", stateLabel(it.state)) },
    { name: "Address", value: (it) => it.host && `${it.host}:${it.port}` },
    { name: "Rack", value: (it) => it.rack },
    { name: "Leaders", value: (it) => it.leaders, unit: number },
    { name: "Replicas", value: (it) => it.replicas, unit: number },
    { name: "In/s", value: (it) => it.traffic?.bytes_in, unit: bytes },
    { name: "Out/s", value: (it) => it.traffic?.bytes_out, unit: bytes },
    { name: "Disks", value: (it) => it.disks.length, cell: (it) => it.disks.map(disk) },
    { name: "Version", value: (it) => it.version },
  ];
  return table("Brokers", columns, brokers);
}

/** @param {Disk} disk */
function disk({ path, online, size_bytes, total_bytes, usable_bytes }) {
  if (!online) return h("div", {}, state(false, `${path} is offline`));
  const [total, free] = [total_bytes ?? 0, usable_bytes ?? 0];
  const used = h("meter", { max: total, value: total - free, high: total * 0.9, optimum: 0, "aria-label": `used part of ${path}` });
  return h("div", { title: path }, used, `${bytes(size_bytes)} of logs, ${bytes(free)} free`);
}

/** @type {import("./table.js").Column<Disk>[]} */
const DISKS = [
  { name: "Directory", value: (it) => it.path, wraps: true },
  { name: "Use", value: (it) => it.size_bytes, cell: disk },
  { name: "File system", value: (it) => it.total_bytes, unit: bytes },
];

/** @param {string} id @returns {View} */
export function broker(id) {
  const [head, list] = [h("div"), h("div")];
  /** @type {Broker | undefined} */
  let found;
  /** Or why they are unknown. @type {Setting[] | string} */
  let settings = [];
  return {
    title: `Broker ${id}`,
    elements: [head, h("h2", {}, "Settings"), search("Search settings"), list],
    async load() {
      const cluster = await get("cluster");
      found = cluster.brokers.find((it) => String(it.id) === id);
      if (!found) throw new Error(`the cluster has no broker ${id}`);
      const all = await get("broker", { id }).catch((/** @type {Error} */ error) => error.message);
      // ketcd's reports are entries of the configuration too.
      settings = typeof all === "string" ? all : all.filter((it) => !it.key.startsWith("ketcd."));
      return pauseFor(cluster.partitions);
    },
    draw() {
      if (!found) return;
      const { rack: Rack, leaders: Leaders, replicas: Replicas, version: Version } = found;
      const State = state(found.state === "ok", stateLabel(found.state));
      const summary = facts({ State, Address: found.host && `${found.host}:${found.port}`, Rack, Leaders, Replicas, Version });
      show(
        head,
        summary,
        h("h2", {}, "Disks"),
        found.state === "ok" || found.disks.length > 0 ? table("Disks", DISKS, found.disks) : "unknown",
      );
      show(list, typeof settings === "string" ? problems([settings]) : mainTable("Settings", SETTINGS, settings));
    },
  };
}
