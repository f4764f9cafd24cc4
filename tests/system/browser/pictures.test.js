// Takes the pictures of the manual, from a cluster with the records of a small shop. `make pictures` writes them to docs/. Otherwise they go
// to a temporary folder, so that the tests notice when this script no longer fits the web UI.

import assert from "node:assert/strict";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { dev, eventually, open, sees } from "./harness.js";

const IS_FOR_MANUAL = Boolean(process.env.KETCD_BLESS);
const FOLDER = IS_FOR_MANUAL ? join(process.env.REPOSITORY ?? "", "docs") : tmpdir();
/** The plots of the overview need about a minute of traffic. */
const ROUNDS_OF_TRAFFIC = IS_FOR_MANUAL ? 90 : 1;
const WIDTH = 1260;

const CUSTOMERS = ["ada", "grace", "linus", "margaret", "dennis", "barbara", "ken"];
const ITEMS = ["teapot", "notebook", "bicycle lamp", "umbrella", "chess set"];
const cluster = await dev("--nodes", "3", "--topic", "orders:3,payments:3,clicks:6,customers:1:3:compact");
let ordersSoFar = 0;

/** @param {number} count */
function orders(count) {
  return Array.from({ length: count }, () => {
    const id = ++ordersSoFar;
    const customer = CUSTOMERS[id % CUSTOMERS.length];
    const items = [{ name: ITEMS[id % ITEMS.length], count: 1 + (id % 3) }];
    const value = JSON.stringify({ id, customer, items, total: (499 + ((id * 731) % 9000)) / 100, currency: "EUR" });
    return { partition: id % 3, key: customer, value, headers: [{ key: "source", value: "checkout" }] };
  });
}

/** @param {string} path @param {number} height */
function view(path, height) {
  return open(`${cluster.url}/#/${path}`, { viewport: { width: WIDTH, height } });
}

test("the records of a topic, with one row expanded", async () => {
  const now = Date.now();
  await cluster.produce(
    "orders",
    orders(1_240).map((order, index) => ({ ...order, timestamp: now - (1_240 - index) * 1_730 })),
  );
  const page = await view("topics/orders", 860);
  await page.getByRole("button", { name: "Details of" }).nth(2).click();
  await sees(page, /Records\s+1,240\s+Records\/s\s+0.*"currency": "EUR"/s);
  await page.screenshot({ path: join(FOLDER, "web-ui-records.png") });
});

test("the overview of a cluster in which a broker was killed", async () => {
  const page = await view("", 730);
  for (let round = 0; round < ROUNDS_OF_TRAFFIC; round++, await sleep(500)) {
    await cluster.produce("orders", orders(Math.round(900 + 500 * Math.sin(round / 9))));
    await cluster.run("topic consume orders --from -200 -e");
  }

  process.kill(cluster.pidOf(3), "SIGKILL");
  await sees(page, /not healthy.*broker 3 is offline.*under-replicated/s);
  // A refresh just after the kill still asks the dead broker, and says so.
  await eventually(async () => assert.equal(await page.getByText("incomplete:").count(), 0));
  await eventually(async () => assert.equal(await page.locator("canvas").count(), 2));
  await page.screenshot({ path: join(FOLDER, "web-ui.png") });
});
