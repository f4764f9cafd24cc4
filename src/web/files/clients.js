// The clients of the cluster, or those of one topic.

import { loginHint, onlyAllowed } from "./account.js";
import { to } from "./address.js";
import { get, paced } from "./api.js";
import { brokerIds, h, problems, show } from "./dom.js";
import { bytes, duration, number } from "./format.js";
import { mainTable, search } from "./table.js";

/** @template Row @typedef {import("./table.js").Column<Row>} Column */

const PAUSE_MS = 5_000;

/** @type {[Column<Client>, ...Column<Client>[]]} */
const CLIENTS = [
  { name: "User", value: (it) => it.user ?? "(unknown)" },
  { name: "Client id", value: (it) => it.client_id },
  { name: "Host", value: (it) => it.host },
  { name: "Software", value: (it) => it.software },
  { name: "Conns", value: (it) => it.connections, cell: (it) => it.connections || "has left", unit: number },
  { name: "Req/s", value: (it) => it.requests_per_second, unit: number },
  { name: "In/s", value: (it) => it.bytes_in_per_second, unit: bytes },
  { name: "Out/s", value: (it) => it.bytes_out_per_second, unit: bytes },
  { name: "Writes", value: (it) => it.writes.join(), cell: (it) => topicLinks(it.writes), wraps: true },
  { name: "Reads", value: (it) => it.reads.join(), cell: (it) => topicLinks(it.reads), wraps: true },
  { name: "Throttled", value: (it) => it.throttled_seconds * 1000, unit: duration },
  { name: "Denials", value: (it) => it.denials, unit: number },
  { name: "Failed logins", value: (it) => it.failed_logins, unit: number },
  { name: "Brokers", value: (it) => it.brokers.join(), cell: (it) => brokerIds(it.brokers) },
];

/** @param {string[]} names */
function topicLinks(names) {
  return names.length === 0 ? "-" : names.flatMap((name, index) => [index > 0 && ", ", h("a", { href: to("topics", name) }, name)]);
}

/** @param {Client} client @param {string} word */
function matches({ user, client_id, host, software, writes, reads }, word) {
  return [user, client_id, host, software, ...writes, ...reads].some((text) => text?.toLowerCase().includes(word));
}

/** What the list lacks. @param {Clients} list */
function notes({ clients, has_only_own, offline_brokers }) {
  const lines = offline_brokers.map((id) => `broker ${id} is offline, so its clients are not listed`);
  if (clients.some((it) => it.has_more_topics)) lines.push("the brokers have no room to remember all topics of some of these clients");
  const own = "These are only your own clients. The others need Describe and DescribeConfigs on the cluster.";
  return [problems(lines), has_only_own && h("p", { class: "faint" }, own)];
}

/** @param {string} [topic] @returns {View} */
export function clients(topic) {
  const [field, content] = [search("Search clients"), h("div")];
  /** @type {Clients | undefined} */
  let list;
  const pace = paced(async () => {
    list = await get("clients", { topic });
    return PAUSE_MS + list.clients.length;
  });
  return {
    title: "Clients",
    elements: [field, content],
    needsLogin: true,
    async load() {
      field.hidden = Boolean(loginHint(""));
      return field.hidden ? Infinity : pace.load();
    },
    draw() {
      if (!list) return show(content, loginHint("the clients"));
      const rates = "Rates are averages over the last 30 to 60 seconds, and count all topics of a client.";
      show(
        content,
        h("div", {}, notes(list)),
        mainTable("Clients", CLIENTS, list.clients, matches),
        h("p", { class: "faint" }, rates),
        onlyAllowed("topics"),
      );
    },
  };
}
