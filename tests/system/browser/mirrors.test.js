import assert from "node:assert/strict";
import { test } from "node:test";

import { MARKUP, dev, eventually, isReadable, open, sees } from "./harness.js";

test("a mirror shows its source, its stops and its losses, and has no form to produce", async () => {
  const broker = await dev("--topic", "plain:1");
  const mark = {
    source_cluster_id: MARKUP.replaceAll(" ", "/"),
    synced_ms: 1,
    lost: { 0: [{ start: 5, end: 9 }] },
    stopped: { 1: { cause: "truncated", mirror_end: 20, source_offset: 12 } },
  };
  await broker.run(`topic create copy -p 2 -c ketcd.mirror=${JSON.stringify(mark)}`);

  const page = await open(`${broker.url}/#/topics`);
  await sees(page, /Mirror of.*copy.*1 no longer copied.*onerror/s);
  await isReadable(page);

  await page.goto(`${broker.url}/#/topics/copy/records`);
  await sees(page, /Read-only mirror of.*in partition 1, the source was truncated.*5 to 8 of partition 0/s);
  await isReadable(page);
  assert.equal(await page.getByText("Produce a record").isVisible(), false);

  await page.goto(`${broker.url}/#/topics/plain/records`);
  await eventually(async () => assert.ok(await page.getByText("Produce a record").isVisible()));
});
