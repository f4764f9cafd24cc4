import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";

import { MARKUP, TIMEOUT_MS, column, dev, eventually, isReadable, open, openTab, sees, serve } from "./harness.js";

const cluster = await dev("--nodes", "3", "--topic", "orders:3,state:1:3:compact", "--set", "broker.rack=west");
const kafka = cluster.kafka(MARKUP);
const orders = (/** @type {number} */ count) =>
  Array.from({ length: count }, (_, index) => ({ partition: index % 3, value: JSON.stringify({ order: index, items: "x".repeat(200) }) }));
await cluster.produce("orders", orders(30));

test("a group shows its lag, the partition that does not move, and who holds it", async (t) => {
  const group = `${MARKUP}/a?b#c%`;
  const consumer = kafka.consumer({ groupId: group, maxWaitTimeInMs: 100, sessionTimeout: TIMEOUT_MS, rebalanceTimeout: TIMEOUT_MS });
  t.after(() => consumer.disconnect());
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  await consumer.run({ eachMessage: async () => {} });
  const page = await open(`${cluster.url}/#/groups`);
  await page.getByRole("link", { name: group }).waitFor();
  await isReadable(page);
  await page.getByRole("link", { name: group }).click();
  await eventually(async () => assert.deepEqual(await column(page, "Partitions", 2), ["0", "0", "0"]));
  consumer.pause([{ topic: "orders", partitions: [1] }]);
  await cluster.produce("orders", orders(30));
  await eventually(async () => assert.deepEqual(await column(page, "Partitions", 2), ["0", "10", "0"]));
  await page.clock.fastForward(15_000);
  await sees(page, /orders-1\s+10\s+! has not moved for \d+ s\s+<img src=x onerror=alert\(1\)> on 127.0.0.1/);
  await sees(page, /Partitions that do not move\s+! 1\b.*known lag 10.*orders: 0, 1, 2/s);
  await page.setViewportSize({ width: 375, height: 700 });
  const lag = await page.locator('table[aria-label="Partitions"] td:nth-child(2)').first().boundingBox();
  assert.ok(lag && lag.x + lag.width <= 375, "the lag is on the screen of a phone");
  assert.equal(await page.title(), `Group ${group} · ketcd`);
  await isReadable(page);
  const [printed] = JSON.parse(await cluster.run(["group", "describe", group, "-o", "json"]));
  assert.deepEqual(await (await cluster.fetch(`group?group=${encodeURIComponent(group)}`)).json(), [printed]);
  await page.close();
});

test("routes answer what the commands print", async () => {
  const routes = {
    "topic?topic=orders": "topic describe orders --size",
    "settings?topic=orders": "config describe --topic orders --all",
    "why?topic=orders&partition=1": "why orders-1",
    topics: "topic list --internal --size --retention --records",
    "broker?id=2": "config describe --broker 2 --all",
    users: "user list",
    limits: "limit list",
    groups: "group list",
    cluster: "cluster",
    traffic: "cluster traffic",
    lag: "group lag",
  };
  const parse = (/** @type {string} */ json) =>
    JSON.parse(json, (key, value) => (/^(usable_bytes|behind_ms|still_ms)$/.test(key) ? 0 : value));
  for (const [route, command] of Object.entries(routes)) {
    await eventually(async () =>
      assert.deepEqual(parse(await (await cluster.fetch(route)).text()), parse(await cluster.run(`${command} -o json`))),
    );
  }
  assert.match(await cluster.run("topic list --retention"), /orders .* 7days\nstate .* compact\n/);
});

test("a topic and the last change of a partition are reached by keyboard", async () => {
  await cluster.run("topic alter orders -c retention.ms=90m");
  const page = await open(cluster.url);
  for (const key of ["Tab", "Tab", "Enter"]) await page.keyboard.press(key);
  await sees(page, /orders\s+✓ ok\s+3\s+3\s+60\s+[\d.]+ KiB\s+0\s+1 h 30 min.*state.*compact/s);
  await isReadable(page);
  await page.keyboard.press("Tab");
  await page.keyboard.type("ORD");
  await eventually(async () => assert.deepEqual(await column(page, "Topics"), ["orders"]));
  await page.getByRole("link", { name: "orders" }).press("Enter");
  await sees(page, /Records\s+60\b.*60 records, the newest first/s);
  await openTab(page, "Settings");
  await sees(page, /retention.ms\s+5400000\s+this topic.*segment.bytes\s+\d+\s+default/s);
  await isReadable(page);
  await openTab(page, "Partitions");
  await eventually(async () => assert.deepEqual(await column(page, "Partitions", 6), ["20", "20", "20"]));
  for (const replicas of await column(page, "Partitions", 3)) assert.match(replicas, /^#\d #\d #\d$/);
  await isReadable(page);
  await page.getByRole("link", { name: "why partition 2" }).press("Enter");
  await sees(page, /Partition orders-2.*Last change.*\(preferred\)/s);
  await isReadable(page);
  await page.goto(`${cluster.url}/#/topics/nosuch`);
  await sees(page, 'topic "nosuch" does not exist');
  await page.close();
});

test("a broker shows its disks, and its settings with their origin", async () => {
  const page = await open(cluster.url);
  await page.getByRole("link", { name: "broker 2" }).click();
  await sees(page, /Broker 2.*Disks.*of logs.*free/s);
  await page.getByLabel("Search settings").fill("min.insync");
  await sees(page, /min.insync.replicas\s+2\s+this broker's static configuration/);
  await isReadable(page);
  await cluster.run("config set min.insync.replicas=2");
  await sees(page, /min.insync.replicas\s+2\s+all brokers, set at run time/);
  await page.close();
});

test("the overview shows traffic and a broker that is killed, and comes back after its own", async () => {
  const start = (/** @type {number} */ id) =>
    serve("broker", "--config", join(cluster.data, `node-${id}.properties`), "--ready-line", "ready");
  const page = await open(cluster.url);
  await sees(page, /✓ healthy.*west.*of logs.*free\s+\d+\.\d+\.\d+/s);
  await eventually(async () => {
    await cluster.produce("orders", orders(30));
    await cluster.run("topic consume orders --from -10 -e");
    assert.match(await page.locator("figcaption").first().innerText(), /in [1-9].*out [1-9]/s);
  });
  /** @type {Sample[]} */
  const before = await (await cluster.fetch("traffic")).json();
  const whole = before.findLast((sample) => !sample.missing_brokers) ?? assert.fail("no sample has all brokers");
  await page.waitForResponse("**/api/traffic");
  process.kill(cluster.pidOf(3), "SIGKILL");
  await sees(page, /not healthy.*broker 3 is offline.*under-replicated/s);
  assert.ok((await page.locator(".problems code").allInnerTexts()).includes("ketcd cluster drain 3 --replicas --wait"));
  assert.doesNotMatch(await page.locator("main").innerText(), /`/);

  const lacksBroker = async (/** @type {import("./harness.js").Page} */ view) => {
    await sees(view, /shaded spans lack the figures of.* broker 3 from/);
    return [...(await view.locator("main").innerText()).matchAll(/broker 3 from (\S+) to (\S+)[,.]/g)];
  };
  const wholeAt = new Date(whole.at_ms).toISOString().slice(11, 19);
  const hasWhole = (/** @type {RegExpExecArray[]} */ spans) => spans.some(([, from = "", to = ""]) => from < wholeAt && wholeAt <= to);
  await eventually(async () => assert.ok(!hasWhole(await lacksBroker(page)), "the open page keeps the past"));
  const later = await open(cluster.url, { timezoneId: "Europe/Berlin" });
  await eventually(async () => assert.ok(hasWhole(await lacksBroker(later)), "a later page marks the past, in UTC"));
  await later.close();
  await isReadable(page);
  await start(3);
  await sees(page, "✓ healthy");
  process.kill(cluster.pidOf(1), "SIGKILL");
  await sees(page, /the broker does not respond.*what you see is from.*Health\s+unknown/s);
  assert.equal(await page.locator("#view .good").count(), 0);
  await start(1);
  await eventually(async () => assert.equal(await page.locator("#notice").innerText(), ""));
  await sees(page, "✓ healthy");
});
