import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";

import { MARKUP, column, dev, eventually, isReadable, open, openTab, sees } from "./harness.js";

const broker = await dev("--topic", "numbers:2,odd:1,large:1");
const START_MS = Date.now() - 3_600_000;
await broker.produce(
  "numbers",
  Array.from({ length: 250 }, (_, n) => ({ partition: n % 2, timestamp: START_MS + n, value: `number ${n}` })),
);

/** Waits for these values. @param {import("./harness.js").Page} page @param {number[]} numbers */
function shows(page, numbers) {
  return eventually(async () =>
    assert.deepEqual(
      await column(page, "Records", 5),
      numbers.map((n) => `number ${n}`),
    ),
  );
}

/** @param {number} first @param {number} length @param {number} step */
function series(first, length, step) {
  return Array.from({ length }, (_, index) => first + index * step);
}

test("records are read from the end, an offset or a time, and by a word", async () => {
  const page = await open(`${broker.url}/#/topics/numbers`);
  await shows(page, series(249, 100, -1));
  for (const [link, numbers] of /** @type {const} */ ([
    ["Older", series(149, 100, -1)],
    ["Older", series(49, 50, -1)],
    ["Newer", series(149, 100, -1)],
  ])) {
    await page.getByRole("link", { name: link }).last().click();
    await shows(page, numbers);
  }
  await page.getByLabel("From").fill("start");
  await page.keyboard.press("Enter");
  await shows(page, series(0, 100, 1));
  await page.getByLabel("From").fill("newest");
  await page.keyboard.press("Enter");
  await shows(page, series(249, 100, -1));
  await page.getByLabel("Partition", { exact: true }).fill("1");
  await page.getByLabel("From").fill("10");
  await page.keyboard.press("Enter");
  await shows(page, series(21, 100, 2));
  await page.getByRole("link", { name: "Newer" }).first().click();
  await shows(page, series(221, 15, 2));
  await shows(await open(page.url()), series(221, 15, 2));
  await page.getByLabel("From").fill(new Date(START_MS + 245).toISOString());
  await page.keyboard.press("Enter");
  await shows(page, [245, 247, 249]);
  await page.goto(`${broker.url}/#/topics/numbers/records?word=BER+24`);
  await shows(page, [...series(249, 10, -1), 24]);
  await sees(page, "11 records among 250 searched records");
  assert.equal(await page.getByRole("searchbox").inputValue(), "BER 24");
  await page.getByLabel("From").fill("yesterday");
  await page.keyboard.press("Enter");
  await sees(page, '"yesterday" is not a position');
});

test("a word is found where JSON escapes it, and exactly", async () => {
  await broker.run("topic create cities -p 1");
  await broker.produce("cities", [{ value: '{"city": "Z\\u00fcrich"}' }, { value: "Zürichsee" }]);
  const page = await open(`${broker.url}/#/topics/cities/records?word=Zürich`);
  await sees(page, "2 records among 2");
  for (const isExact of [true, false]) {
    await page.getByLabel("Exact").setChecked(isExact);
    await page.getByRole("button", { name: "Show" }).click();
    await sees(page, isExact ? /1 record among 2.*city/s : "2 records among 2");
  }
});

test("a field is found by the usual spellings of its path, and a number by all its digits", async () => {
  await broker.run("topic create paths -p 1");
  const order = (/** @type {number} */ n) => ({ value: `{"order_id": 1000000000000000123${n}, "items": [{"sku": "sku-${n}"}]}` });
  await broker.produce("paths", series(40, 10, 1).map(order));
  const page = await open(`${broker.url}/#/topics/paths`);
  for (const [word, name] of /** @type {const} */ ([
    ["100000000000000012345", "$.order_id"],
    ["sku-47 ", "items[0].sku"],
  ])) {
    await page.getByRole("searchbox").fill(word);
    await page.getByLabel("Exact").check();
    await page.getByLabel("Field or header").fill(name);
    await page.keyboard.press("Enter");
    await sees(page, new RegExp(`1 record among 10.*${word.trim()}`, "s"));
  }
  await page.close();
});

test("a position that no record can follow gets a hint", async () => {
  const page = await open(`${broker.url}/#/topics/numbers/records?from=${START_MS}`);
  await sees(page, `a time in milliseconds needs an @: @${START_MS}`);
  await page.goto(`${broker.url}/#/topics/numbers/records?from=5000`);
  await sees(page, "offset 5000 is beyond the end");
  await page.close();
});

test("a jump to a time passes the markers of transactions, which have the time of the clock", async (t) => {
  await broker.run("topic create events -p 1");
  const producer = broker.kafka().producer({ transactionalId: "events", retry: { retries: 20 } });
  await producer.connect();
  t.after(() => producer.disconnect());
  const eventMs = (/** @type {number} */ n) => START_MS - 4 * 86_400_000 + n * 60_000;
  for (const first of series(0, 6, 10)) {
    const transaction = await producer.transaction();
    const messages = series(first, 10, 1).map((n) => ({ value: `number ${n}`, timestamp: String(eventMs(n)) }));
    await transaction.send({ topic: "events", messages });
    await transaction.commit();
  }

  const time = new Date(eventMs(45)).toISOString();
  const page = await open(`${broker.url}/#/topics/events`, { timezoneId: "Europe/Berlin" });
  await page.getByLabel("From").fill(time.replace("T", " ").replace("Z", ""));
  await page.keyboard.press("Enter");
  await shows(page, series(45, 15, 1));
  await sees(page, `15 records from ${time} on`);
  assert.equal((await column(page, "Records"))[0], time);
  assert.equal(await broker.run(`topic consume events --from ${time} -n 1`), "number 45\n");
  await page.close();
});

test("the address keeps the records of a page, its expanded rows and its search, and a record has its own", async () => {
  await broker.run("topic create sent -p 1");
  await broker.produce("sent", [{ value: '{"city": "Z\\u00fcrich"}' }, { value: "second" }]);
  const page = await open(`${broker.url}/#/topics/sent/records?word=c`);
  await page.getByRole("button", { name: "offset 0" }).click();
  await sees(page, '"city": "Zürich"');
  await broker.produce("sent", [{ value: "a later record" }]);

  const colleague = await open(page.url());
  await sees(colleague, /Show new records.*2 records among.*"city": "Zürich"/s);
  await openTab(colleague, "Settings");
  await sees(colleague, "retention.ms");
  await openTab(colleague, "Records");
  await sees(colleague, /2 records among/);
  await colleague.getByLabel("Show as").selectOption("hex");
  await sees(colleague, "73 65 63");
  await colleague.goBack();
  await sees(colleague, "second");
  assert.equal(await colleague.getByLabel("Show as").inputValue(), "");

  await page.getByRole("link", { name: "Address of this record" }).click();
  await sees(page, /Record 0 of sent-0.*"city": "Zürich"/s);
  await isReadable(page);
  await page.goto(`${broker.url}/#/topics/sent/0/9`);
  await sees(page, "no record at this offset");
  await Promise.all([page.close(), colleague.close()]);
});

test("new records come by themselves when the view is live", async () => {
  const page = await open(`${broker.url}/#/topics/numbers/records?word=number+100`);
  await shows(page, [100]);
  await page.getByLabel("Live").check();
  await sees(page, "Live.");
  await broker.produce("numbers", [{ value: "number 1000" }, { value: "other" }]);
  await shows(page, [1000, 100]);
  await broker.produce("numbers", [{ value: "number 1001" }]);
  await shows(page, [1001, 1000, 100]);
  await page.close();
});

test("a live view begins again when its topic is created again", async () => {
  const numbers = (/** @type {number[]} */ ...all) => all.map((n) => ({ value: `number ${n}` }));
  await broker.run("topic create again -p 1");
  await broker.produce("again", numbers(1, 2));
  const page = await open(`${broker.url}/#/topics/again/records?live=on`);
  await shows(page, [2, 1]);
  await page.route("**/api/records*", (route) => route.abort());
  await broker.run("topic delete again --yes");
  await broker.run("topic create again -p 1");
  await broker.produce("again", numbers(3, 4, 5));
  await page.unrouteAll();
  await shows(page, [5, 4, 3]);
  await page.close();
});

test("keys, headers and values stay text, and only binary ones are shown in hex", async () => {
  await broker.produce("odd", [
    { key: MARKUP, value: MARKUP, headers: [{ key: MARKUP, value: MARKUP }] },
    { value: '{"id":12345678901234567890,"2":[],"1":["a, {b\\""]}' },
    { key: "", value: null },
    { value: { base64: "/wA=" } },
    { value: "a\u202eb\u0000" },
  ]);
  const page = await open(`${broker.url}/#/topics/odd/records?from=start`);
  const values = () => column(page, "Records", 5);
  const json = '{"id":12345678901234567890,"2":[],"1":["a, {b\\""]}';
  await eventually(async () => assert.deepEqual(await values(), [MARKUP, json, "null", "ff 00", "61 e2 80 ae 62 00"]));
  assert.deepEqual(await column(page, "Records", 4), [MARKUP, "null", "empty", "null", "null"]);

  for (const offset of [0, 1]) await page.getByRole("button", { name: `offset ${offset}` }).press("Enter");
  await sees(page, `${MARKUP}: ${MARKUP}`);
  await sees(page, '{\n  "id": 12345678901234567890,\n  "2": [],\n  "1": [\n    "a, {b\\""\n  ]\n}');
  await isReadable(page);

  await page.getByLabel("Show as").selectOption("text");
  await eventually(async () => assert.deepEqual((await values()).slice(3), ["\ufffd\\u0000", "a\\u202eb\\u0000"]));
  await page.getByLabel("Show as").selectOption("hex");
  await sees(page, /Key\s+3c 69 6d 67/);
  const printed = (await broker.run("topic consume odd --from start -e -o json")).trim().split("\n");
  assert.deepEqual(
    (await (await broker.fetch("records?topic=odd&from=start")).json()).records,
    printed.map((line) => JSON.parse(line)),
  );
});

test("twenty records fit on a screen, and an expanded one is copied whole", async () => {
  const value = JSON.stringify({ text: "x".repeat(20_000) });
  await broker.run("topic create copied -p 1");
  await broker.produce("copied", [...series(0, 30, 1).map(() => ({ value })), { key: "k", value, headers: [{ key: "h", value: "1" }] }]);
  const page = await open(`${broker.url}/#/topics/copied?live=on`, {
    viewport: { width: 1600, height: 1000 },
    permissions: ["clipboard-read", "clipboard-write"],
  });
  const twentieth = await page.locator("tr[data-record]").nth(19).boundingBox();
  assert.ok(twentieth && twentieth.y + twentieth.height <= 1000, JSON.stringify(twentieth));

  await page.getByRole("cell", { name: "k", exact: true }).click();
  await sees(page, /Live is paused.*Headers\s+h: 1/s);
  const copied = async (/** @type {string} */ part) => {
    const button = page.getByTitle(`Copy the ${part} of partition 0, offset 30`);
    await button.click();
    return page.evaluate(() => navigator.clipboard.readText());
  };
  await eventually(async () => assert.equal(await copied("value"), value));
  await eventually(async () => assert.equal(await copied("headers"), "h=1"));
  await page.close();
});

test("records are decoded with the schemas of a registry, and found by a field", async (t) => {
  const fields = [
    { name: "name", type: "string" },
    { name: "id", type: "long" },
  ];
  const schema = JSON.stringify({ schema: JSON.stringify({ type: "record", name: "Customer", fields }) });
  const registry = createServer(({ url }, response) =>
    url?.startsWith("/schemas/ids/1") ? response.end(schema) : response.writeHead(404).end('{"error_code":40403}'),
  );
  t.after(() => registry.close().closeAllConnections());
  await once(registry.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (registry.address());
  const decoding = await dev("--topic", "customers:1", "--set", `schema.registry.url=http://127.0.0.1:${port}`);
  // "ann" with the greatest long, "id" with 7, an unknown schema, and a number without a schema.
  const values = ["000000000106616e6efeffffffffffffffff01", "00000000010469640e", "0000000009ff", "000000000000002a"];
  const record = (/** @type {string} */ hex) => ({ value: { base64: Buffer.from(hex, "hex").toString("base64") } });
  await decoding.produce("customers", values.map(record));
  const page = await open(`${decoding.url}/#/topics/customers/records?from=start`);
  await sees(page, /\{"name":"ann","id":9223372036854775807\} · schema 1.*! not decoded: see the details 00 00 00 00 09 ff.*42 · int64$/s);
  await page.getByRole("button", { name: "offset 2" }).click();
  await sees(page, "! not decoded: cannot fetch schema 9");
  await isReadable(page);
  await page.getByRole("searchbox").fill("id");
  await page.getByLabel("Field or header").fill("name");
  await page.keyboard.press("Enter");
  await sees(page, /1 record among 4 searched records.*searched as bytes: cannot fetch schema 9.*"name":"id"/s);
});

test("large records come a few at a time, and are cut", async () => {
  await broker.produce(
    "large",
    series(0, 5, 1).map(() => ({ value: "x".repeat(900_000) })),
  );
  const page = await open(`${broker.url}/#/topics/large/records?from=start`);
  await page.getByRole("button", { name: "offset 0" }).click();
  await sees(page, /2 records.\s+Newer.*883,616 more characters/s);
  await broker.run("topic alter large -c max.message.bytes=5000000");
  await broker.produce("large", [{ value: "x".repeat(3_000_000) }, { value: "after it" }]);
  await page.goto(`${broker.url}/#/topics/large/records?from=5`);
  await sees(page, /too large for the web UI: ketcd topic consume large -n 1 --partition 0 --from 5.*after it/s);
});

test("wrong questions get an error that says why", async () => {
  const reasons = {
    "records?topic=odd&partition=7": "has no partition 7",
    "records?topic=odd&partition=x": "partition",
    "records?topic=odd&next=0": "PARTITION:OFFSET",
    "records?topic=": "topic",
    "why?topic=odd&partition=9": "has 1 partition",
    "group?group=nosuch": "does not exist",
    "lag?group=nosuch": "does not exist",
    topic: "missing field",
  };
  for (const [route, reason] of Object.entries(reasons)) {
    const response = await broker.fetch(route);
    const body = await response.text();
    assert.ok(response.status >= 400 && response.status < 500 && body.includes(reason), `${route}: ${response.status} ${body}`);
  }
  assert.doesNotMatch(await broker.run("topic list --internal"), /__consumer_offsets/, "a question creates no topic");
});

test("a tiered topic shows both tiers, and the records that are only in the store", async () => {
  const tiered = await dev("--tiered");
  await tiered.run("topic create events -p 1 -c remote.storage.enable=true -c local.retention.ms=1");
  await tiered.produce("events", [{ value: "evicted" }]);
  const page = await open(`${tiered.url}/#/topics/events/partitions`);
  await sees(page, /Local start\s+Local size\s+Remote size.*\s1\s+0 B\s+75 B/s);
  await openTab(page, "Records");
  await sees(page, "evicted");
  await page.close();
});

test("a button offers the records that have arrived since the table was loaded", async () => {
  await broker.run("topic create growing");
  await broker.produce("growing", [{ value: "first" }]);
  const page = await open(`${broker.url}/#/topics/growing`);
  await sees(page, "first");

  await broker.produce("growing", [{ value: "second" }]);
  await page.getByRole("button", { name: "Show new records" }).click();

  await sees(page, /second.*first/s);
  await page.close();
});

test("a page does not keep the records of a topic that is trimmed, or created again", async () => {
  await broker.run("topic create replaced -p 1");
  await broker.produce(
    "replaced",
    series(0, 5, 1).map((n) => ({ value: `number ${n}` })),
  );
  const page = await open(`${broker.url}/#/topics/replaced`);
  await shows(page, series(4, 5, -1));
  await broker.run("topic trim replaced --before 3 --yes");
  await shows(page, [4, 3]);
  await sees(page, "records of this page are deleted");

  await page.route("**/api/**", (route) => route.abort());
  await broker.run("topic delete replaced --yes");
  await broker.run("topic create replaced -p 1");
  await broker.produce("replaced", [{ value: "number 7" }]);
  await page.unrouteAll();
  await shows(page, [7]);
  await page.close();
});

test("a narrow window shows the values beside long keys", async () => {
  await broker.run("topic create keyed");
  await broker.produce("keyed", [{ key: "0b0e3a52-5f0c-4c56-9d0a-0c1f6f1f3a77", value: "an order" }]);
  for (const width of [683, 375]) {
    const page = await open(`${broker.url}/#/topics/keyed`, { viewport: { width, height: 800 } });
    await sees(page, "an order");
    const value = await page.locator("td.value").boundingBox();
    assert.ok(value && value.x + 100 < width, JSON.stringify(value));
    await page.close();
  }
});
