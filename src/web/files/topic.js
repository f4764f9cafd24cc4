// The page of one topic: its figures, its actions, and one of its tabs.

import { allows, session } from "./account.js";
import { address, query, to } from "./address.js";
import { get, paced } from "./api.js";
import { clients } from "./clients.js";
import { alterAction, deleteTopicAction, emptyAction } from "./destructive.js";
import { facts, h, problems, show } from "./dom.js";
import { count, number } from "./format.js";
import { groupsTab } from "./groups.js";
import { limitsOf } from "./limits.js";
import { pauseFor } from "./overview.js";
import { offsetsIn, partitionsTable } from "./partitions.js";
import { records } from "./records.js";
import { SETTINGS } from "./settings.js";
import { table } from "./table.js";
import { recordCount, size, sum } from "./topics.js";

/** The labels of the tabs, by the last part of their address. */
export const TABS = { records: "Records", partitions: "Partitions", groups: "Consumer groups", clients: "Clients", settings: "Settings" };

/** The description of a topic. The tab of records loads much more often, so this keeps a pace of its own. */
class Summary {
  /** @type {Topic | undefined} */
  topic;
  /** @type {number | undefined} */
  recordsPerSecond;
  #loadedAt = 0;
  pace = paced(() => this.#load());

  /** @param {string} name @param {boolean} wantsRates Whether the brokers count the records of each partition, which takes a second. */
  constructor(name, wantsRates) {
    this.name = name;
    this.wantsRates = wantsRates;
  }

  /** Returns the milliseconds until the next time. */
  async #load() {
    const isFirst = this.topic === undefined;
    const [topic] = await get("topic", { topic: this.name, rate: this.wantsRates && !isFirst });
    this.#note(topic);
    return this.wantsRates && isFirst ? 0 : pauseFor(topic.partitions.length);
  }

  /** @param {Topic} topic */
  #note(topic) {
    const before = new Map(this.topic?.id === topic.id ? this.topic.partitions.map((it) => [it.partition, it.end_offset]) : []);
    const added = sum(topic.partitions, ({ partition, end_offset: end }) => (end === null ? 0 : end - (before.get(partition) ?? end)));
    const seconds = (Date.now() - this.#loadedAt) / 1000;

    this.recordsPerSecond = before.size > 0 && seconds > 0 ? Math.max(0, added) / seconds : undefined;
    this.topic = topic;
    this.#loadedAt = Date.now();
  }

  elements() {
    if (!this.topic) return [];

    const { partitions, configs, replication_factor: factor, id, mirror } = this.topic;
    const figures = facts({
      Records: recordCount({
        records: sum(partitions, offsetsIn),
        records_are_incomplete: partitions.some((it) => offsetsIn(it) === undefined),
        cleanup_policy: configs["cleanup.policy"],
      }),
      "Records/s": this.recordsPerSecond === undefined ? null : number(this.recordsPerSecond),
      "Size of all replicas": size({
        size_bytes: sum(partitions, (it) => it.size_bytes),
        size_is_incomplete: partitions.some((it) => it.size_is_incomplete),
      }),
      Partitions: number(partitions.length),
      "Replication factor": factor,
      Id: id,
      ...(mirror && { "Read-only mirror of": mirror.source_cluster_id }),
    });
    return [figures, partitionProblems(partitions), mirror && mirrorProblems(this.name, mirror)];
  }

  /** Grows with each record that is written to the topic. */
  get sumOfEnds() {
    return sum(this.topic?.partitions ?? [], (it) => it.end_offset ?? 0);
  }
}

/** @param {Partition[]} partitions */
function partitionProblems(partitions) {
  const refusing = partitions.filter((it) => it.under_min_isr).length;
  if (refusing > 0) {
    const cause = "fewer replicas are in sync than min.insync.replicas asks for; see ketcd cluster health";
    return problems([`writes with acks=all are refused in ${count(refusing, "partition")}: ${cause}`]);
  }

  const behind = partitions.filter((it) => it.isr.length < it.replicas.length).length;
  return behind > 0 && problems([`replicas are out of sync in ${count(behind, "partition")}; see ketcd cluster health`]);
}

/** Names the first stop and the first loss, because a mirror can have thousands. @param {string} name @param {Mirror} mirror */
function mirrorProblems(name, { stopped, lost }) {
  const lines = [];
  const [stop] = stopped;
  if (stop) {
    const where = count(stopped.length, "partition");
    lines.push(`the copy has stopped in ${where}; in partition ${stop.partition}, ${stop.problem}`, stop.repair);
  }

  const [loss] = lost;
  if (loss) {
    const first = `${loss.start} to ${loss.end - 1} of partition ${loss.partition}`;
    lines.push(`the source deleted offsets before they were copied, such as ${first}; see ketcd topic describe ${name}`);
  }
  return problems(lines);
}

/** @param {string} name @param {string | undefined} chosen The tab that the address names. @param {() => void} reload @returns {View} */
export function topic(name, chosen, reload) {
  const summary = new Summary(name, chosen === "partitions");
  const refresh = () => {
    summary.pace.expire();
    reload();
  };
  const tab = tabOf(chosen, summary, refresh);
  const emptied = () => (tab.restart ?? refresh)();
  const actions = [...(tab.actions ?? []), emptyAction(name, emptied), deleteTopicAction(name)];

  const tabs = h("nav", { class: "tabs", "aria-label": "Parts of the topic" }, tabLinks(name, chosen));
  const figures = h("div");
  const bar = h("div", { class: "actions" }, tabs, ...actions.map((action) => action.element));
  bar.addEventListener("doubt", emptied);

  return {
    title: `Topic ${name}`,
    subject: { topic: name },
    elements: [figures, bar, ...tab.elements],
    needsLogin: tab.needsLogin,
    async load() {
      if (!chosen && session.access?.records === "unavailable") {
        location.replace(to("topics", name, "partitions"));
        return Infinity;
      }

      for (const action of actions) action.draw();
      const pause = await summary.pace.load();
      // The summary says whether the topic is a mirror, which has fewer actions.
      for (const action of actions) action.draw();
      // The figures also appear if the ACLs refuse the tab.
      show(figures, summary.elements());
      return Math.min(pause, await tab.load());
    },
    draw() {
      tab.draw();
      show(tabs, tabLinks(name, chosen));
    },
  };
}

/** The links keep the search for records, but not the choices of a tab's table. @param {string} name @param {string} chosen */
function tabLinks(name, chosen = "records") {
  const kept = query({ ...Object.fromEntries(address().options), search: null, sort: null, descending: null, page: null });
  return Object.entries(TABS).map(([part, label]) =>
    h("a", { href: to("topics", name, part) + kept, "aria-current": part === chosen && "page" }, label),
  );
}

/** @param {string | undefined} chosen @param {Summary} summary @param {() => void} refresh @returns {Tab} */
function tabOf(chosen, summary, refresh) {
  if (chosen === "partitions") return partitionsTab(summary);
  if (chosen === "groups") return groupsTab(summary.name);
  if (chosen === "clients") return clients(summary.name);
  return chosen === "settings" ? settingsTab(summary.name, refresh) : records(summary, refresh);
}

/** @param {Summary} summary @returns {Tab} */
function partitionsTab(summary) {
  const content = h("div");
  return {
    elements: [content],
    load: async () => Infinity,
    draw: () => summary.topic && show(content, partitionsTable(summary.name, summary.topic.partitions)),
  };
}

/** @param {string} name @param {() => void} refresh @returns {Tab} */
function settingsTab(name, refresh) {
  const [limits, content] = [h("div"), h("div")];
  const alter = alterAction(name, refresh);
  /** @type {Setting[] | undefined} */
  let settings;

  /** @type {import("./table.js").Column<Setting>} */
  const change = {
    name: "Action",
    value: () => null,
    cell: (it) => h("button", { type: "button", class: "small", "data-key": it.key, "aria-label": `Change ${it.key}` }, "Change"),
  };
  content.addEventListener("click", ({ target }) => {
    const setting = settings?.find((it) => target instanceof HTMLElement && it.key === target.dataset.key);
    if (setting) alter.begin(setting);
  });

  return {
    elements: [limits, content],
    actions: [alter],
    async load() {
      // A user may see the limits of a topic without its settings.
      show(limits, limitsOf(name, await get("limits")));
      settings = await get("settings", { topic: name });
      settings.sort((a, b) => Number(a.source === "default") - Number(b.source === "default"));
      return Infinity;
    },
    draw() {
      const columns = allows("alter-topic") ? [...SETTINGS, change] : SETTINGS;
      if (settings) show(content, table("Settings", columns, settings));
    },
  };
}
