import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, test } from "node:test";

import { dev, isReadable, open, sees } from "./harness.js";

const schema = JSON.stringify({ type: "record", name: "Order", fields: [{ name: "id", type: "long" }] });
const registry = createServer(({ url = "" }, response) => {
  const isKnown = /ids\/1$|guids|orders-value|shop\.Order/.test(url);
  response
    .writeHead(isKnown ? 200 : url.includes("locked") ? 403 : 404)
    .end(JSON.stringify(isKnown ? { id: 1, schema } : { error_code: 40401 }));
});
after(() => registry.close().closeAllConnections());
await once(registry.listen(0, "127.0.0.1"), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (registry.address());
const broker = await dev("--topic", "orders:1,events:1,locked:1,counts:1", "--set", `schema.registry.url=http://127.0.0.1:${port}`);

/** @param {string} hex */
function bytes(hex) {
  return { base64: Buffer.from(hex, "hex").toString("base64") };
}

/** @param {string} topic */
async function openForm(topic) {
  const page = await open(`${broker.url}/#/topics/${topic}/records`);
  await page.getByText("Produce a record").click();
  return page;
}

/** @param {import("./harness.js").Page} page @param {string} value */
async function produce(page, value) {
  await page.locator("textarea[name=value]").fill(value);
  await page.getByRole("button", { name: "Produce" }).click();
}

test("a record is encoded with the schema of its subject, and raw text is a choice", async () => {
  const page = await openForm("orders");
  await produce(page, '{"id": 2}');
  await sees(page, /at offset 0, the value with schema 1.*\{"id":2\} · schema 1/s);
  await produce(page, '{"id": "two"}');
  await sees(page, 'does not fit schema 1 of subject "orders-value": id: expected a long');
  await page.getByLabel("Write value as").selectOption("raw");
  await produce(page, "plain");
  await sees(page, "at offset 1");
  assert.equal(await broker.run("topic consume orders --from start -e"), "\0\0\0\0\x01\x04\nplain\n");
});

test("a topic with schemas of another subject needs its name", async () => {
  await broker.produce("events", [{ value: bytes("02"), headers: [{ key: "__value_schema_id", value: bytes("01".repeat(17)) }] }]);
  const page = await openForm("events");
  await sees(page, '{"id":1} · schema 01010101-');
  await produce(page, '{"id": 2}');
  await sees(page, "the newest values of the topic name a schema");
  await page.getByText("Other schemas").click();
  await page.getByLabel("Subject of the value").fill("shop.Order");
  await produce(page, '{"id": 2}');
  await sees(page, "at offset 1, the value with schema 1");
  await isReadable(page);
});

test("text is not written unasked if the schema cannot be had", async () => {
  assert.match(await (await broker.post("produce", { topic: "locked", value: "{}" })).text(), /403.*raw text/);
  assert.ok((await broker.post("produce", { topic: "locked", value: "{}", value_as: "raw" })).ok);

  const withoutRegistry = await dev("--topic", "orders:1");
  await withoutRegistry.produce("orders", [{ value: bytes("000000000102") }]);
  assert.match(await (await withoutRegistry.post("produce", { topic: "orders", value: "{}" })).text(), /name a schema/);
});

test("integer values are written back as integers", async () => {
  await broker.run("topic create sums -p 1");
  await broker.produce("sums", [{ value: bytes("0000002a") }]);
  const page = await openForm("sums");
  await sees(page, "42 · int32");
  await produce(page, "43");
  await sees(page, "43 · int32");
});

test("integer keys are shown, written and found as numbers", async () => {
  const keys = ["000000000000002a", "0000018bcfe56800", "0000000001312d00", "ffffffffffffffff"];
  await broker.produce(
    "counts",
    keys.map((key) => ({ key: bytes(key), value: "v" })),
  );
  const page = await openForm("counts");
  await sees(page, /-1 · int64\s+v.*20000000 · int64\s+v.*1700000000000 · int64\s+v.*42 · int64\s+v/s);
  await page.getByRole("textbox", { name: "Key" }).fill("42");
  await produce(page, "again");
  await sees(page, /42 · int64\s+again/);
  await page.goto(`${broker.url}/#/topics/counts/records?word=42&in=key`);
  await sees(page, "2 records among 5");
});
