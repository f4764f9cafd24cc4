import assert from "node:assert/strict";
import { test } from "node:test";

import { column, confirm, dev, eventually, isReadable, open, openTab, sees } from "./harness.js";

// A paused broker stays registered, and keeps its partitions, until its session ends.
const cluster = await dev("--nodes", "3", "--topic", "orders:3,ledger:1", "--set", "etcd.session.ttl=300s");
await cluster.run("topic create single -p 3 -r 1");
const NOW_MS = Date.now();
const spread = (/** @type {string} */ name) =>
  [0, 1, 2].map((partition) => ({ partition, timestamp: NOW_MS - partition, value: `${name} ${partition}` }));
for (const topic of ["orders", "single"]) {
  await cluster.produce(topic, spread(topic));
  await cluster.run(`group seek reads-${topic} --topic ${topic} --to-earliest --yes`);
}

test("transactions are marked in records, and named where they hold a group back", async (t) => {
  const producer = cluster.kafka().producer({ transactionalId: "payments", transactionTimeout: 600_000, retry: { retries: 20 } });
  await producer.connect();
  t.after(() => producer.disconnect());
  const begin = async (/** @type {string[]} */ ...values) => {
    const transaction = await producer.transaction();
    for (const value of values) await transaction.send({ topic: "ledger", messages: [{ value }] });
    return transaction;
  };
  await (await begin("kept")).commit();
  await (await begin("dropped")).abort();
  // Their marker is not in the first response to a fetch.
  await (await begin("x".repeat(600_000), "y".repeat(600_000))).abort();
  const pending = await begin("pending");
  const committed = () => cluster.run("topic consume ledger --from start -e --read-committed");
  assert.equal(await committed(), "kept\n");
  /** @type {Found} */
  const { records } = await (await cluster.fetch("records?topic=ledger&from=start")).json();
  assert.deepEqual(
    records.map((record) => record.transaction),
    ["committed", "aborted", "aborted", "aborted", "open"],
  );
  const page = await open(`${cluster.url}/#/topics/ledger/records?live=on`);
  await sees(page, /! in an open transaction pending.*! aborted dropped.*null\s+kept/s);

  await cluster.run("group seek audit --topic ledger --to-offset 7 --yes");
  const held = /transaction "payments" is open for [^:]+: read_committed stops at the last stable offset, 7/;
  assert.match(await cluster.run("group lag audit"), held);
  const group = await open(`${cluster.url}/#/groups/audit`);
  await sees(group, "ledger-0");
  await group.clock.fastForward(15_000);
  await sees(group, held);
  await pending.commit();
  await eventually(async () => assert.equal(await committed(), "kept\npending\n"));
  await sees(page, /null\s+pending/);
  await Promise.all([page.close(), group.close()]);
});

test("the reads of the page are not the traffic of clients", async () => {
  const fetched = async () => {
    const texts = [0, 1, 2].map(async (node) =>
      (await fetch(`http://127.0.0.1:${Number(new URL(cluster.url).port) + node}/metrics`)).text(),
    );
    return (await Promise.all(texts)).map((text) => /^ketcd_broker_fetched_bytes\S* (\S+)/m.exec(text)?.[1] ?? assert.fail(text));
  };
  const before = await fetched();
  for (const route of ["records?topic=orders", "lag"]) assert.equal((await cluster.fetch(route)).status, 200);
  assert.deepEqual(await fetched(), before);
});

test("a paused broker leaves gaps with their cause in views and commands", async (t) => {
  const page = await open(`${cluster.url}/#/topics/single/groups`);
  await sees(page, "reads-single");
  await openTab(page, "Partitions");
  process.kill(cluster.pidOf(3), "SIGSTOP");
  t.after(() => process.kill(cluster.pidOf(3), "SIGCONT"));
  await sees(page, /incomplete: broker 3: .*or more/s);
  await eventually(async () => assert.deepEqual((await column(page, "Partitions", 6)).sort(), ["! unknown", "1", "1"]));
  await isReadable(page);
  await openTab(page, "Records");
  await page.getByLabel("Live").check();
  await sees(page, /2 records.*Live.*the records of partition \d are missing: broker 3: /s);
  const commands = { "topic describe single": /PARTITION/, "topic list --size": /orders .* or more/, "group lag": /reads-|^$/ };
  for (const [command, printed] of Object.entries(commands)) {
    const { code, out, errors } = await cluster.attempt(command, "", "3s");
    assert.match(errors, /the result is incomplete\n.*broker 3: /s);
    assert.match(out, printed);
    assert.equal(code, 75);
  }
  process.kill(cluster.pidOf(3), "SIGCONT");
  await sees(page, /3 records/);
  const times = await column(page, "Records");
  assert.deepEqual(times, times.toSorted().toReversed(), "the old record of the partition that is back is not the newest");
  await page.close();
});

test("an action that times out says that it may have happened, and the view is loaded again", async (t) => {
  await cluster.run("topic create doubtful -p 3 -r 1");
  await cluster.produce("doubtful", spread("doubtful"));
  const page = await open(`${cluster.url}/#/topics/doubtful`);
  await sees(page, "3 records");
  process.kill(cluster.pidOf(3), "SIGSTOP");
  t.after(() => process.kill(cluster.pidOf(3), "SIGCONT"));
  await confirm(page, "Empty the topic", "doubtful");
  await sees(page, /may or may not be deleted.*the action may have happened.*\n0 records.*are missing/s);
  process.kill(cluster.pidOf(3), "SIGCONT");
  await eventually(async () => assert.doesNotMatch(await page.locator("main").innerText(), /are missing/));
  await page.close();
});

test("with two of three brokers dead, every view shows what is known", async () => {
  await eventually(() => cluster.run("cluster health"));
  for (const id of [2, 3]) process.kill(cluster.pidOf(id), "SIGKILL");
  const page = await open(`${cluster.url}/#/topics`);
  await sees(page, /single\s+! 2 without leader/);
  await sees(page, /orders\s+! 3 refusing writes/);
  assert.match((await cluster.attempt("topic list")).out, /orders .* 3 refusing writes/);
  assert.match((await cluster.attempt("topic describe orders")).out, /3 refusing writes with acks=all/);
  await page.goto(`${cluster.url}/#/topics/single/records`);
  await sees(page, /1 record\b.*has no leader.*single \d/s);
  await page.goto(`${cluster.url}/#/topics/orders/partitions`);
  await sees(page, /acks=all are refused in 3 partitions.*Partition.*not #2 #3/s);
  await openTab(page, "Settings");
  await sees(page, "retention.ms");
  await page.goto(`${cluster.url}/#/groups`);
  await sees(page, "reads-");
});
