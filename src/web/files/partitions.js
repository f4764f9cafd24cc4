// The partitions of a topic, and the last change of one partition.

import { to } from "./address.js";
import { get } from "./api.js";
import { brokerId, brokerIds, facts, h, problems, show, state, unknown } from "./dom.js";
import { bytes, number, stateLabel } from "./format.js";
import { CHANGES } from "./history.js";
import { pauseFor } from "./overview.js";
import { mainTable, table } from "./table.js";
import { USAGE } from "./topics.js";

/** @template Row @typedef {import("./table.js").Column<Row>} Column */

/** @type {Column<Partition>[]} */
const TIERS = [
  { name: "Local start", value: (it) => it.tiers?.local_start, unit: String },
  { name: "Local size", value: (it) => it.tiers?.local_size_bytes, unit: bytes },
  { name: "Remote size", value: (it) => it.tiers?.remote?.size_bytes, unit: bytes },
];

/** The offsets between the start and the end of a partition, if both are known. @param {Partition} partition */
export function offsetsIn({ start_offset: start, end_offset: end }) {
  return start === null || end === null ? undefined : end - start;
}

/** @param {string} name @param {Partition[]} partitions */
export function partitionsTable(name, partitions) {
  const inSync = (/** @type {Partition} */ { isr, replicas }) => {
    const missing = replicas.filter((replica) => !isr.includes(replica));
    return [brokerIds(isr), " ", missing.length > 0 && state(false, `not ${missing.map((id) => `#${id}`).join(" ")}`)];
  };
  const why = (/** @type {Partition} */ { partition }) =>
    h("a", { href: to("topics", name, partition), "aria-label": `why partition ${partition} changed last` }, "why");

  /** @type {[Column<Partition>, ...Column<Partition>[]]} */
  const columns = [
    { name: "Partition", value: (it) => it.partition },
    {
      name: "Leader",
      value: (it) => it.leader,
      cell: (it) => [it.leader === null ? state(false, "none") : brokerId(it.leader), " ", why(it)],
    },
    { name: "Replicas", value: (it) => it.replicas.join(", "), cell: (it) => brokerIds(it.replicas) },
    { name: "In sync", value: (it) => it.isr.length, cell: inSync },
    { name: "Start offset", value: (it) => it.start_offset, unit: String },
    { name: "End offset", value: (it) => it.end_offset, cell: (it) => it.end_offset ?? unknown(it.error), unit: String },
    { name: "Records", value: offsetsIn, unit: number },
    ...USAGE,
    ...(partitions.some((it) => it.tiers) ? TIERS : []),
  ];
  return mainTable("Partitions", columns, partitions);
}

/** @type {Column<Why["replicas"][number]>[]} */
const REPLICAS = [
  { name: "Broker", value: (it) => it.broker, cell: (it) => [brokerId(it.broker), it.preferred && " (preferred)"] },
  { name: "Broker state", value: (it) => stateLabel(it.state) },
  { name: "ISR/ELR", value: (it) => it.member },
  { name: "Data", value: (it) => it.standing && stateLabel(it.standing) },
];

/** @param {string} name @param {string} index @returns {View} */
export function partition(name, index) {
  const content = h("div");
  /** @type {Why | undefined} */
  let why;
  const links = [
    h("a", { href: to("topics", name, "partitions") }, "All partitions"),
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
        facts({ Leader: why.led ? brokerId(why.leader) : state(false, "none"), "Leader epoch": why.leader_epoch, "Last change": why.why }),
        problems(why.recovering ? ["records may have been lost: the leader has not completed its recovery yet"] : []),
        why.adding.length + why.removing.length > 0 &&
          h("p", {}, "Reassigning: adding ", brokerIds(why.adding), ", removing ", brokerIds(why.removing), "."),
        [h("h2", {}, "Replicas"), table("Replicas", REPLICAS, why.replicas)],
        [h("h2", {}, "Requested changes"), table("Requested changes", CHANGES, why.audit)],
      );
    },
  };
}
