import assert from "node:assert/strict";
import { test } from "node:test";

import { MARKUP, WITH_ACLS, column, dev, eventually, isReadable, logIn, open, sees } from "./harness.js";

test("a topic is created, a record produced, and offsets are reset after a preview", async () => {
  const broker = await dev();
  const page = await open(`${broker.url}/#/topics`);
  await page.getByText("Create a topic").click();
  await page.getByLabel("Name").fill("notes");
  await page.getByLabel("Settings").fill("retention.ms=1h");
  await page.getByRole("button", { name: "Create" }).click();
  await sees(page, /✓ created notes.*1 h/s);
  await isReadable(page);
  // A second click at once would count as a double click.
  await page.clock.fastForward(1_000);
  await page.getByRole("button", { name: "Create" }).click();
  await sees(page, 'topic "notes" was not created');
  assert.doesNotMatch(await page.locator("main").innerText(), /--if-not-exists/);

  await page.goto(`${broker.url}/#/topics/notes/records`);
  await page.getByText("Produce a record").click();
  await page.getByRole("textbox", { name: "Key" }).fill("ä");
  await page.getByRole("textbox", { name: "Value" }).fill(`${MARKUP}\nsecond line`);
  await page.getByRole("textbox", { name: "Headers" }).fill("trace = a=b");
  await page.getByRole("button", { name: "Produce" }).click();
  await sees(page, /written to partition 0 at offset 0.*second line/s);
  await isReadable(page);
  assert.equal(await broker.run("topic consume notes --from start -e -f %k|%h|%s"), `ä|trace=a=b|${MARKUP}\nsecond line`);

  await broker.run("group seek readers --topic notes --to-latest --yes");
  const committed = async () => JSON.parse(await broker.run("group lag readers -o json"))[0].partitions[0].committed;
  await page.goto(`${broker.url}/#/groups/readers`);
  await page.getByText("Reset offsets").click();
  await page.getByLabel("To offset or time").fill("start");
  await page.getByRole("button", { name: "Preview" }).click();
  await eventually(async () => assert.deepEqual(await column(page, "Preview", 4), ["reads 1 again"]));
  await isReadable(page);
  assert.equal(await committed(), 1);
  await page.getByRole("button", { name: "Commit these offsets" }).click();
  await sees(page, "the offsets are reset");
  assert.match(await page.locator(":focus").innerText(), /the offsets are reset/);
  assert.equal(await committed(), 0);
  const outdated = [{ topic: "notes", partition: 0, before: 1, after: 1, start: 0, end: 1 }];
  assert.match(await (await broker.post("reset", { group: "readers", moves: outdated })).text(), /since the preview/);
  assert.equal(await committed(), 0);
});

test("a double click produces one record, and a record that is too large gets a clear error", async () => {
  const broker = await dev("--topic", "notes:1");
  const page = await open(`${broker.url}/#/topics/notes`);
  await page.getByText("Produce a record").click();
  const [value, produce] = [page.getByRole("textbox", { name: "Value" }), page.getByRole("button", { name: "Produce" })];
  await value.fill("once");
  // The first request ends between the two clicks, for which the page's clock stands still.
  await page.clock.pauseAt(Date.now() + 60_000);
  await produce.click();
  await sees(page, "at offset 0");
  await produce.click();
  await page.clock.resume();
  await value.fill("next");
  await produce.click();
  await sees(page, "at offset 1");
  assert.equal(await broker.run("topic consume notes --from start -e"), "once\nnext\n");
  await page.getByRole("link", { name: "Show the record" }).click();
  await sees(page, /Record 1 of notes-0.*next/s);

  await page.goBack();
  await page.getByText("Produce a record").click();
  await value.evaluate((/** @type {HTMLTextAreaElement} */ area) => (area.value = "x".repeat(2_500_000)));
  await produce.dispatchEvent("click");
  await sees(page, /too large for the web UI.*ketcd topic produce/s);
});

test("a preview names the time that it has understood, and belongs to the input that is shown", async () => {
  const broker = await dev("--topic", "notes:1");
  await broker.produce("notes", [{ value: "a" }, { value: "b" }]);
  await broker.run("group seek readers --topic notes --to-offset 1 --yes");
  const page = await open(`${broker.url}/#/groups/readers`, { timezoneId: "Europe/Berlin" });
  await page.getByText("Reset offsets").click();
  const preview = async (/** @type {string} */ to) => {
    await page.getByLabel("To offset or time (UTC)").fill(to);
    await page.keyboard.press("Enter");
  };
  await preview("2027-01-05 11:00:30");
  await sees(page, "the first record of 2027-01-05T11:00:30.000Z or later");

  /** @type {(route: import("playwright-core").Route) => void} */
  let hold = () => {};
  /** @type {Promise<import("playwright-core").Route>} */
  const held = new Promise((resolve) => (hold = resolve));
  await page.route("**/api/preview", (route) => (route.request().postDataJSON().to === "end" ? hold(route) : route.continue()));
  await preview("end");
  const slow = await held;
  await preview("start");
  await sees(page, "reads 1 again");
  await Promise.all([page.waitForResponse("**/api/preview"), slow.continue()]);
  await page.waitForResponse("**/api/lag*");
  await page.getByRole("button", { name: "Commit these offsets" }).click();
  await eventually(async () => assert.deepEqual(await column(page, "New offsets", 3), ["0"]));
});

test("no other site, no token and no broker without the setting allows an action", async () => {
  const [plain, withToken, off] = [await dev(), await dev("--set", "admin.token=sesame"), await dev("--set", "admin.actions.enable=false")];
  const topic = { topic: "new" };
  assert.equal((await plain.post("create", topic, { "sec-fetch-site": "cross-site" })).status, 403);
  assert.equal((await plain.post("create", topic, { "content-type": "text/plain" })).status, 415);
  assert.equal((await withToken.post("create", topic, { authorization: "Bearer sesame" })).status, 403);
  assert.match(await (await off.post("create", topic)).text(), /admin.actions.enable/);
  for (const broker of [plain, withToken, off]) assert.equal(await broker.run("topic list -o json"), "[]\n");
});

test("an action needs the permissions of its Kafka request", async () => {
  const broker = await dev(...WITH_ACLS, "--topic", "orders:1,salaries:1");
  await broker.run("user add ann --password-file -", "password");
  await broker.run("acl add --user ann --topic orders --operation write");
  await broker.run("acl add --user ann --topic salaries --operation read");
  await broker.run("acl add --user ann --group payroll --operation describe");
  await broker.run("group seek payroll --topic salaries --to-latest --yes");
  assert.equal((await broker.post("produce", { topic: "orders", value: "v" })).status, 401);
  const page = await open(`${broker.url}/#/topics/orders/records`);
  await logIn(page, "ann", "password");
  await sees(page, "Logged in as ann");
  const session = { "ketcd-session": await page.evaluate(() => sessionStorage.session) };
  const tried = async (/** @type {string} */ action, /** @type {object} */ body) => (await broker.post(action, body, session)).text();
  assert.deepEqual(JSON.parse(await tried("produce", { topic: "orders", value: "v" })), { partition: 0, offset: 0 });
  assert.match(await tried("produce", { topic: "salaries", value: "v" }), /do not allow user .* to write topic/);
  assert.match(await tried("create", { topic: "own" }), /do not allow user .* to create topic/);
  assert.match(await tried("reset", { group: "payroll", moves: [] }), /do not allow user .* to read group/);
  await broker.run("acl add --user ann --topic own --operation create");
  await eventually(async () => assert.equal(await tried("create", { topic: "own" }), '{"name":"own"}'));
  await eventually(async () => assert.match(await broker.run("why own-0"), /User:ann ketcd-web-ui@127.0.0.1 +created topic own/));
});
