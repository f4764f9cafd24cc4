import assert from "node:assert/strict";
import { test } from "node:test";

import { TIMEOUT_MS, column, dev, eventually, isReadable, open, sees } from "./harness.js";

const broker = await dev("--topic", "orders:3,ledger:1,trimmed:1");
const kafka = broker.kafka("worker");
const records = (/** @type {number} */ length, partition = 0) => Array.from({ length }, () => ({ partition, value: "v" }));
await broker.produce("orders", [...records(10, 0), ...records(20, 1), ...records(1_200, 2)]);

/** Joins a group, and neither reads nor commits. @param {import("node:test").TestContext} t @param {string} groupId */
async function join(t, groupId) {
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100, sessionTimeout: TIMEOUT_MS, rebalanceTimeout: TIMEOUT_MS });
  t.after(() => consumer.disconnect());
  await consumer.subscribe({ topic: "orders" });
  await consumer.run({ autoCommit: false, eachMessage: async () => {} });
  return consumer;
}

test("a member that has never committed is marked, and comes first by lag", async (t) => {
  await broker.run("group seek behind --topic orders --to-offset 1000 --yes");
  await join(t, "silent");
  const page = await open(`${broker.url}/#/groups?sort=Lag&descending=true`);
  await sees(page, /silent\s+0 to 1,230\s+! check 3 partitions.*behind\s+200/s);
  await page.goto(`${broker.url}/#/groups/silent?sort=Lag&descending=true`);
  await sees(page, /orders-2\s+up to 1,200\s+! no offset is committed, and the partition has 1200 records\s+worker on.*orders-1/s);
  assert.match(await broker.run("group lag silent"), /silent in orders-2: no offset is committed/);

  await sees(page, /Last rebalances.*worker/s);
  const [{ rebalances }] = JSON.parse(await broker.run("group describe silent -o json"));
  assert.deepEqual(await column(page, "Rebalances", 2), rebalances.map((/** @type {Rebalance} */ it) => it.reason).toReversed());
  await isReadable(page);
  await page.close();
});

test("a stopped group names the partitions in which it has committed nothing", async () => {
  await broker.run("group seek partly --topic orders --partition 0 --to-latest --yes");
  const page = await open(`${broker.url}/#/groups/partly`);
  await sees(page, /Lag\s+0 to 1,220.*orders-0\s+0\s+✓ at the end.*orders-1\s+up to 20.*orders-2\s+up to 1,200/s);
  await page.close();
});

test("the members of a streams group show their standby tasks", async () => {
  await broker.run("group seek counts --topic orders --to-latest --yes");
  const page = await open(`${broker.url}/#/groups`);
  // No client for Node.js has this protocol. The broker's own response is tested in integration/cli/groups.rs.
  await page.route("**/api/group?*", async (route) => {
    const member = { member: "m", client: "thread-1", host: "here", assignment: { orders: [0, 1] }, standby: { orders: [2] } };
    const [group] = await (await route.fetch()).json();
    await route.fulfill({ json: [{ ...group, type: "streams", members: [member] }] });
  });
  await page.goto(`${broker.url}/#/groups/counts`);
  await sees(page, /Partitions\s+Standby\s+Member\s+thread-1\s+here\s+orders: 0, 1\s+orders: 2/);
  await page.unrouteAll({ behavior: "wait" });
  await page.close();
});

test("a partition that is stuck is marked as soon as the page opens, although its member goes on committing", async (t) => {
  const consumer = await join(t, "stuck");
  await eventually(async () => {
    await consumer.commitOffsets([{ topic: "orders", partition: 1, offset: "3" }]);
    assert.match(await broker.run("group lag stuck"), /stuck in orders-1: the committed offset has not moved for/);
  });
  const page = await open(`${broker.url}/#/groups/stuck`);
  await sees(page, "orders-1");
  assert.match(await page.locator("main").innerText(), /orders-1\s+17\s+! has not moved for/);
  await page.close();
});

test("a record with an old event time that has just arrived gets no mark", async () => {
  await broker.run("topic create events -p 1");
  await broker.run("group seek idle --topic events --to-latest --yes");
  const page = await open(`${broker.url}/#/groups/idle`);
  await sees(page, "at the end");
  // The broker counts from the commit, because the record seems to have waited for days.
  await page.route("**/api/lag*", async (route) => {
    /** @type {GroupLag[]} */
    const lags = await (await route.fetch()).json();
    for (const partition of lags.flatMap((it) => it.partitions)) partition.still_ms = 60_000;
    await route.fulfill({ json: lags });
  });
  await broker.produce("events", [{ value: "v", timestamp: Date.now() - 4 * 86_400_000 }]);
  await sees(page, /events-0\s+1\s/);
  assert.doesNotMatch(await page.locator("main").innerText(), /has not moved for 1 min/);
  await page.unrouteAll({ behavior: "wait" });
  await page.close();
});

test("a group that has read everything but a marker is at the end", async (t) => {
  const producer = kafka.producer({ transactionalId: "ledger", retry: { retries: 20 } });
  await producer.connect();
  t.after(() => producer.disconnect());
  const transaction = await producer.transaction();
  await transaction.send({ topic: "ledger", messages: records(10) });
  await transaction.commit();
  await broker.run("group seek audit --topic ledger --to-offset 10 --yes");

  const page = await open(`${broker.url}/#/groups/audit`);
  await sees(page, /ledger-0\s+1\s+✓ at the end/);
  await page.clock.fastForward(60_000);
  await page.waitForResponse("**/api/lag*");
  await page.waitForResponse("**/api/lag*");
  await sees(page, /do not move\s+0.*ledger-0\s+1\s+✓ at the end/s);
  await page.close();
});

test("offsets outside of the log get warnings", async (t) => {
  const admin = kafka.admin();
  t.after(() => admin.disconnect());
  await broker.produce("trimmed", records(1_000));
  await broker.run("topic trim trimmed --before 900 --yes");
  const warnings = { 5000: "the committed offset is 4000 beyond the end", 100: "the group has missed 800 records" };
  for (const [offset, warning] of Object.entries(warnings)) {
    const groupId = `at-${offset}`;
    await admin.setOffsets({ groupId, topic: "trimmed", partitions: [{ partition: 0, offset }] });

    const page = await open(`${broker.url}/#/groups/${groupId}`);
    await sees(page, `! ${warning}`);
    assert.ok((await broker.run(`group lag ${groupId}`)).includes(warning));
    await page.close();
  }
});

test("a list that is rarely loaded says how old it is, and a link in the header clears its search", async () => {
  await broker.run("topic create wide -p 400");
  for (const group of ["wide-1", "wide-2"]) await broker.run(`group seek ${group} --topic wide --to-latest --yes`);
  const page = await open(`${broker.url}/#/groups?search=wide`);
  await sees(page, /These figures are from \d\d:\d\d:\d\d UTC. They are loaded every \d+ s/);
  await page.getByRole("link", { name: "Groups" }).click();
  await eventually(async () => assert.equal(await page.getByLabel("Search groups").inputValue(), ""));
  await page.close();
});
