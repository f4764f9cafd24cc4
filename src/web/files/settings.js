// The columns of the settings of a topic or a broker.

/** @template Row @typedef {import("./table.js").Column<Row>} Column */

/** @type {[Column<Setting>, ...Column<Setting>[]]} */
export const SETTINGS = [
  { name: "Setting", value: (it) => it.key },
  { name: "Value", value: (it) => (it.is_hidden && it.source !== "default" ? "(hidden)" : it.value), wraps: true },
  { name: "From", value: (it) => SOURCES[it.source] ?? it.source },
];

/** @type {Record<string, string>} */
const SOURCES = {
  topic: "this topic",
  broker: "this broker, set at run time",
  "all-brokers": "all brokers, set at run time",
  start: "this broker's static configuration",
};
