import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { IS_LONG, column, dev, eventually, open, sees } from "./harness.js";

const TOPICS = IS_LONG ? 10_000 : 250;
const MEASURED_S = 60;
const broker = await dev();

/** Prints the part of a core that the broker uses with no page and with an overview. @param {import("node:test").TestContext} t */
async function measure(t) {
  const percent = async () => {
    // The times in user and kernel mode, in hundredths of a second.
    const ticks = () =>
      readFileSync(`/proc/${broker.pid}/stat`, "utf8")
        .split(" ")
        .slice(13, 15)
        .reduce((sum, field) => sum + Number(field), 0);
    const before = ticks();
    await sleep(MEASURED_S * 1000);
    return ((ticks() - before) / MEASURED_S).toFixed(2);
  };
  const idle = await percent();
  const page = await open(broker.url);
  await sees(page, "healthy");
  t.diagnostic(`broker's CPU: ${idle} % of a core without a page, ${await percent()} % with an overview`);
  await page.close();
}

if (IS_LONG) test("the cost of an overview without topics", measure);

test(`${TOPICS} topics are searched and sorted`, async (t) => {
  const names = Array.from({ length: TOPICS }, (_, index) => `device-${index}`);
  for (let first = 0; first < TOPICS; first += 1_000) await broker.run(["topic", "create", ...names.slice(first, first + 1_000)]);
  await broker.produce("device-177", [{ value: "the only record" }]);
  const begun = Date.now();
  const page = await open(`${broker.url}/#/topics`);
  const lists = (/** @type {string[]} */ first) =>
    eventually(async () => assert.deepEqual((await column(page, "Topics")).slice(0, first.length), first));
  await lists(names.slice(0, 100));
  t.diagnostic(`the list is shown after ${Date.now() - begun} ms`);
  await page.getByRole("link", { name: "Next page" }).click();
  await lists(names.slice(100, 200));
  await page.getByRole("link", { name: "Size" }).press("Enter");
  await lists(["device-177", "device-0"]);
  assert.equal(await page.locator(":focus").innerText(), "Size", "the focus stays");
  await page.getByLabel("Search topics").fill("ice-249");
  await lists(names.filter((name) => name.startsWith("device-249")));
  await page.reload();
  assert.equal(await page.getByLabel("Search topics").inputValue(), "ice-249");
  await lists(["device-249"]);
  await page.close();
});

if (IS_LONG) test(`the cost of an overview with ${TOPICS} topics`, measure);
