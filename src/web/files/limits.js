// The limits that apply to a topic, because its name has their prefix.

import { h, problems } from "./dom.js";
import { bytes, duration, number } from "./format.js";
import { table } from "./table.js";

/** @typedef {Record<"prefix" | "limit" | "value" | "use", string>} Row */

/** @type {import("./table.js").Column<Row>[]} */
const COLUMNS = [
  { name: "Prefix", value: (it) => it.prefix },
  { name: "Limit", value: (it) => it.limit },
  { name: "Value", value: (it) => it.value, wraps: true },
  { name: "Use by the prefix", value: (it) => it.use },
];

/** @param {PrefixLimits} of @returns {Row[]} */
function rows(of) {
  const retention = of.retention_ms === null ? "" : of.retention_ms < 0 ? "forever" : duration(of.retention_ms);
  const onBroker = of.fullest_broker === null ? "" : ` on broker ${of.fullest_broker}`;
  /** How a value is shown, and its use. @type {Record<string, [(value: number) => string, string]>} */
  const numbers = {
    partitions: [(most) => `at most ${number(most)}`, number(of.partitions)],
    replicas: [(fewest) => `at least ${fewest}`, String(of.replicas ?? "")],
    retention: [(ms) => `at most ${duration(ms)}`, retention],
    bytes: [(most) => `at most ${bytes(most)} on a broker`, bytes(of.bytes) + onBroker],
  };
  return Object.entries(of.limits).map(([limit, stored]) => {
    const [shown, use] = numbers[limit] ?? [() => stored, ""];
    return { prefix: of.prefix, limit, value: shown(Number(stored)), use };
  });
}

/** Nothing if no limit applies. @param {string} topic @param {PrefixLimits[]} all */
export function limitsOf(topic, all) {
  const applying = all.filter(({ prefix }) => topic.startsWith(prefix));
  if (applying.length === 0) return [];
  const breaches = applying.flatMap((it) => it.breaches).filter((line) => line.startsWith(`topic ${topic} `));
  return [h("h2", {}, "Limits"), problems(breaches), table("Limits", COLUMNS, applying.flatMap(rows)), h("h2", {}, "Settings")];
}
