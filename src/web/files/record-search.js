// One page of a search for records, and how it goes on while it is live.

import { address, here } from "./address.js";
import { get } from "./api.js";
import { count, number, timestamp } from "./format.js";

/** The most records on a page, and about their most characters. */
const PAGE = { records: 100, characters: 1_500_000 };
/** The same for a live table, whose oldest rows make room for new ones. */
const LIVE = { records: 500, characters: 20_000_000 };

/** What the address asks for. */
function wanted() {
  const { options } = address();
  const [partition, from, word, name, next, previous] = ["partition", "from", "word", "name", "next", "previous"].map((it) =>
    options.get(it),
  );
  const search = { partition, from: from === "newest" ? null : from, word, name, in: options.get("in"), exact: options.has("exact") };
  return { search, next, previous, live: options.has("live") };
}

/** Records that a live table has not shown, and the position of the first ones. @typedef {{ records: number, next: string }} Skipped */

export class Search {
  /** The oldest first. @type {KafkaRecord[]} */
  records = [];
  searched = 0;
  /** @type {Found["too_large"]} */
  tooLarge = [];
  /** The responses at the older and at the newer edge of the page. @type {Found | undefined} */
  oldest;
  /** @type {Found | undefined} */
  newest;
  /** @type {Found | undefined} */
  last;
  /** @type {Found["undecoded"]} */
  undecoded = null;
  /** Whether the first page is read. A live search then goes on with newer records. */
  isComplete = false;
  /** What it has found does not fit to what would follow, so another search must take its place. */
  isOutdated = false;
  /** @type {Skipped | undefined} */
  skipped;
  /** The number of records that were deleted before a live search had read them. */
  deleted = 0;
  /** The number of rows that have made room for newer ones. */
  pushedOut = 0;
  /** Whether rows are gone because their records are deleted. */
  hasLostRows = false;
  /** The sum of the topic's end offsets when the search began. @type {number | undefined} */
  sumOfEnds;
  /** The time at which the page begins, as the broker has understood it. @type {number | null} */
  #fromMs = null;
  /** The characters of each record. @type {WeakMap<KafkaRecord, number>} */
  #sizes = new WeakMap();
  /** The newest response of the live search whose place this one has taken. @type {Found | undefined} */
  #before;

  /** @param {string} topic */
  constructor(topic) {
    const { search, next, previous, live } = wanted();
    this.query = { topic, ...search };
    this.edges = { next, previous };
    this.live = live;
    this.goesBack = !next && (previous !== null || search.from === null);
    this.key = Search.key();
  }

  /** Differs if the address asks for another search. */
  static key() {
    return JSON.stringify(wanted());
  }

  /** Returns the search that takes the place of this outdated one. It counts the records between the two. */
  successor() {
    const next = new Search(this.query.topic);
    next.skipped = this.skipped;
    next.deleted = this.deleted;
    next.#before = this.isComplete ? this.newest : this.#before;
    return next;
  }

  get hasFilter() {
    return Boolean(this.query.word || this.query.name);
  }

  /** Whether the next request should follow at once. */
  get hasMore() {
    return !this.isComplete || (this.live && Boolean(this.last?.left));
  }

  /** Where the next request goes on. */
  get #position() {
    const limit = PAGE.records - this.records.length;
    if (this.isComplete) return { from: "start", next: this.newest?.next };
    if (this.goesBack) return { from: null, previous: this.oldest?.previous ?? this.edges.previous, limit };
    // An age would stand for a later time with each request.
    const from = this.#fromMs === null ? (this.query.from ?? "start") : `@${this.#fromMs}`;
    return { from, seeking: this.last?.seeking, next: this.newest?.next ?? this.edges.next, limit };
  }

  async advance() {
    const { last } = this;
    const found = await get("records", { ...this.query, ...this.#position });
    // Another call was faster.
    if (this.last !== last) return;
    this.isOutdated = last !== undefined && (found.topic_id !== last.topic_id || (this.isComplete && hasPartitionBack(found, last)));
    // The table could not hold the backlog. A search for a word, or from a position, must miss nothing, so it reads on.
    this.isOutdated ||= this.isComplete && found.left > LIVE.records && this.showsNewest && !this.hasFilter;
    if (this.isOutdated) return;

    this.last = found;
    if (this.edges.next === null) this.#fromMs ??= found.from_ms;
    if (found.seeking !== null) return;
    for (const record of found.records) this.#sizes.set(record, JSON.stringify(record).length);
    this.undecoded ??= found.undecoded;
    this.searched += found.searched;
    this.tooLarge = [...new Map([...this.tooLarge, ...found.too_large].map((it) => [String(it), it])).values()].slice(-PAGE.records);
    if (this.isComplete) this.#follow(found);
    else this.#fill(found);
  }

  /** Adds records to the first page. @param {Found} found */
  #fill(found) {
    this.records = this.goesBack ? [...found.records, ...this.records] : [...this.records, ...found.records];
    if (this.goesBack || !this.oldest) this.oldest = found;
    if (!this.goesBack || !this.newest) this.newest = found;
    this.isComplete = found.left === 0 || this.records.length >= PAGE.records || this.#characters > PAGE.characters;
    if (this.isComplete && this.goesBack) this.last = { ...found, left: 0 };

    if (this.isComplete && this.#before?.topic_id === found.topic_id && this.oldest) {
      const records = offsetsBetween(this.#before.next, this.oldest.previous);
      if (records > 0) this.skipped = { records: records + (this.skipped?.records ?? 0), next: this.skipped?.next ?? this.#before.next };
    }
  }

  /** Adds newer records to a live table. @param {Found} found */
  #follow(found) {
    const all = [...this.records, ...found.records];
    this.records = all.slice(-LIVE.records);
    while (this.#characters > LIVE.characters) this.records.shift();
    this.pushedOut += all.length - this.records.length;
    this.newest = found;
    this.deleted += found.deleted;
    if (found.records.length > 0) this.#fromMs = null;
  }

  /** Drops the rows whose records the topic no longer has. @param {Partition[]} partitions */
  dropDeleted(partitions) {
    const starts = new Map(partitions.map((it) => [it.partition, it.start_offset ?? 0]));
    const kept = this.records.filter((it) => it.offset >= (starts.get(it.partition) ?? 0));
    this.hasLostRows ||= kept.length < this.records.length;
    this.records = kept;
  }

  /** Whether the page lacks the records of partitions that have a leader again. @param {Partition[]} partitions */
  lacksWorking(partitions) {
    const missing = this.isComplete && this.last ? missingPartitions(this.last) : [];
    return partitions.some((it) => it.end_offset !== null && missing.includes(it.partition));
  }

  get #characters() {
    return this.records.reduce((total, record) => total + (this.#sizes.get(record) ?? 0), 0);
  }

  /** Reads the records of open transactions again, since these may have ended. */
  async updateTransactions() {
    const open = this.records.filter((it) => it.transaction === "open");
    if (open.length === 0) return;
    // The last entry of a partition counts.
    const next = [this.newest?.next, ...open.toReversed().map((it) => `${it.partition}:${it.offset}`)].join();
    const { records } = await get("records", { ...this.query, from: "start", next });
    for (const record of open) {
      const again = records.find((it) => it.partition === record.partition && it.offset === record.offset);
      if (again) record.transaction = again.transaction;
    }
  }

  /** Whether the user has named no position to begin at. */
  get showsNewest() {
    return this.query.from === null;
  }

  /** From a position the records stand in their order. */
  get showsNewestFirst() {
    return this.showsNewest || this.live;
  }

  /** Writes the offsets of a first page into the address, so that the address shows the same records later. */
  fixAddress() {
    if (!this.isComplete || this.live || this.edges.next !== null || this.edges.previous !== null) return;
    this.edges = this.goesBack ? { next: null, previous: this.newest?.next ?? "" } : { next: this.oldest?.previous ?? "", previous: null };
    location.replace(here(this.edges));
    this.key = Search.key();
  }

  /** @param {boolean} isPaused */
  status(isPaused) {
    const among = this.hasFilter ? ` among ${count(this.searched, "searched record")}` : "";
    const from = this.#fromMs === null ? "" : ` from ${timestamp(this.#fromMs)} on`;
    const order = this.showsNewestFirst ? ", the newest first" : "";
    const reading = this.hasMore && !isPaused ? ` Reading on, ${count(this.last?.left ?? 0, "record")} left …` : "";
    const live = !this.live || !this.isComplete ? "" : isPaused ? " Live is paused while a row is expanded." : " Live.";
    const ofAll = this.pushedOut > 0 ? `The newest ${number(this.records.length)} of ` : "";
    return `${ofAll}${count(this.records.length + this.pushedOut, "record")}${among}${from}${order}.${live}${reading}`;
  }
}

/** The offset of each partition in a position such as "0:5,1:7". @param {string} position */
function offsetsOf(position) {
  const parts = position.split(",").map((part) => part.split(":").map(Number));
  return new Map(parts.flatMap(([partition, offset]) => (offset === undefined ? [] : [[partition, offset]])));
}

/** @param {string} earlier @param {string} later */
function offsetsBetween(earlier, later) {
  const ends = offsetsOf(later);
  return [...offsetsOf(earlier)].reduce((total, [partition, offset]) => total + Math.max(0, (ends.get(partition) ?? 0) - offset), 0);
}

/** Whether a partition is read for the first time, so that its old records would pass for new ones. @param {Found} now @param {Found} before */
function hasPartitionBack(now, before) {
  const known = offsetsOf(before.next);
  return missingPartitions(before).some((index) => !known.has(index) && !missingPartitions(now).includes(index));
}

/** @param {Found} found */
function missingPartitions({ leaderless, failed }) {
  return [...leaderless, ...failed.map(([index]) => index)];
}
