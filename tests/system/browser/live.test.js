import assert from "node:assert/strict";
import { test } from "node:test";

import { column, dev, eventually, isReadable, open, sees } from "./harness.js";

/** @typedef {import("./harness.js").Page} Page */

const broker = await dev();

/** @param {number} first @param {number} length */
function numbers(first, length) {
  return Array.from({ length }, (_, index) => first + index);
}

/** Writes these numbers, spread over `partitions`. @param {string} topic @param {number[]} all */
function write(topic, all, partitions = 1, padding = "") {
  return broker.produce(
    topic,
    all.map((n) => ({ partition: n % partitions, key: String(n), value: `number ${n}${padding}` })),
  );
}

/** The numbers in the table, from its top. @param {Page} page */
async function shown(page) {
  return (await column(page, "Records", 4)).map(Number);
}

/** Creates a topic, and opens its records live. @param {string} topic */
async function live(topic, partitions = 1, options = "") {
  await broker.run(`topic create ${topic} -p ${partitions}`);
  const page = await open(`${broker.url}/#/topics/${topic}/records?live=on${options}`);
  await sees(page, "Live.");
  return page;
}

/** The page cannot reach the broker while `meanwhile` runs. @param {Page} page @param {() => Promise<unknown>} meanwhile */
async function offline(page, meanwhile) {
  await page.route("**/api/**", (route) => route.abort());
  await sees(page, "the broker does not respond");
  await meanwhile();
  await page.unrouteAll();
}

test("a burst of large records is shown whole", async () => {
  const page = await live("burst", 6);
  await write("burst", numbers(0, 5), 6);
  await sees(page, "5 records");
  await offline(page, () => write("burst", numbers(5, 60), 6, "x".repeat(100_000)));
  await eventually(async () => assert.deepEqual(new Set(await shown(page)), new Set(numbers(0, 65))));
  await page.close();
});

test("the table reads on while it has room, and otherwise counts the skipped records and leads to them", async () => {
  const page = await live("busy");
  await offline(page, () => write("busy", numbers(0, 450)));
  await eventually(async () => assert.deepEqual(await shown(page), numbers(0, 450).toReversed()));
  assert.doesNotMatch(await page.locator("main").innerText(), /skipped/);

  await offline(page, () => write("busy", numbers(450, 5_000)));
  await sees(page, "Live has skipped 4,900 records");
  assert.deepEqual(await shown(page), numbers(5_350, 100).toReversed());
  await isReadable(page);
  await page.getByRole("link", { name: "first skipped record" }).click();
  await eventually(async () => assert.deepEqual(await shown(page), numbers(450, 100).toReversed()));
  await page.close();
});

test("a live search misses no match of a backlog", async () => {
  const page = await live("searched", 3, "&word=000&in=key");
  await offline(page, () => write("searched", numbers(1, 30_000), 3));
  const matches = numbers(1, 30_000).filter((n) => String(n).includes("000"));
  await eventually(async () => assert.deepEqual(new Set(await shown(page)), new Set(matches)));
  await page.close();
});

test("from a position the records come in their order", async () => {
  await broker.run("topic create ordered -p 1");
  await write("ordered", numbers(0, 1_500));
  const page = await open(`${broker.url}/#/topics/ordered/records?from=start&live=on`);
  await eventually(async () => assert.deepEqual(await shown(page), numbers(1_000, 500).toReversed()));
  await sees(page, "The newest 500 of 1,500 records");
  await page.getByRole("link", { name: "Read them from the first" }).first().click();
  await eventually(async () => assert.deepEqual(await shown(page), numbers(0, 100)));
  await page.close();
});

test("records that are deleted before they are read are counted", async () => {
  const page = await live("trimmed");
  await offline(page, async () => {
    await write("trimmed", numbers(0, 10));
    await broker.run("topic trim trimmed --before 7 --yes");
  });
  await sees(page, /3 records.*Live has missed 7 records/s);
  await page.close();
});

test("the table stands still while a row is expanded", async () => {
  const page = await live("paused");
  await write("paused", [1]);
  await page.getByRole("button", { name: "offset 0" }).click();
  await sees(page, "Live is paused");
  // A load that has begun before the click may still bring records.
  await page.waitForResponse("**/api/session*");
  await write("paused", [2]);
  await sees(page, /Records\s+2\s/);
  assert.deepEqual(await shown(page), [1]);
  await page.getByRole("button", { name: "offset 0" }).click();
  await eventually(async () => assert.deepEqual(await shown(page), [2, 1]));
  await page.close();
});
