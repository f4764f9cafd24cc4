import assert from "node:assert/strict";
import { test } from "node:test";

import { MARKUP, WITH_ACLS, column, confirm, dev, eventually, logIn, open, openTab, sees } from "./harness.js";

/** Each route with a request for the topic "orders" or the group "shop", and the words of its line in the log. */
const ACTIONS = [
  { route: "alter-topic", body: { topic: "orders", configs: [["retention.ms", "1"]] }, confirm: "orders", logged: "change the settings" },
  { route: "empty-topic", body: { topic: "orders" }, confirm: "orders", logged: "empty a topic" },
  { route: "delete-group", body: { group: "shop" }, confirm: "shop", logged: "delete a group" },
  { route: "delete-topic", body: { topic: "orders" }, confirm: "orders", logged: "delete a topic" },
];

/** Starts a broker with a record in "orders", and with the group "shop". @param {string[]} options */
async function shop(...options) {
  const broker = await dev("--topic", "orders:2", ...options);
  await broker.produce("orders", [{ value: "an order" }]);
  await broker.run("group seek shop --topic orders --to-latest --yes");
  return broker;
}

/** @param {import("./harness.js").Dev} broker */
async function assertUntouched(broker) {
  assert.equal(await broker.run("topic consume orders --from start -e"), "an order\n");
  assert.match(await broker.run("group list"), /shop/);
  assert.doesNotMatch(await broker.run("topic describe orders"), /retention.ms/);
  assert.doesNotMatch(broker.log.text, /asks to/);
}

test("a topic is emptied, changed and deleted after its name is typed", async () => {
  const broker = await shop();
  const page = await open(`${broker.url}/#/topics/orders`);
  await sees(page, "an order");
  await confirm(page, "Empty the topic", "orders");
  await sees(page, /Records\s+0\s.*the records are deleted.*0 records/s);
  assert.equal(await broker.run("topic consume orders --from start -e"), "");

  await openTab(page, "Settings");
  await page.getByRole("button", { name: "Change retention.ms" }).click();
  await page.getByLabel("New value").fill(MARKUP);
  await confirm(page, "Change a setting", "orders");
  await sees(page, "INVALID_CONFIG");
  await page.getByLabel("New value").fill("1h");
  await confirm(page, "Change a setting", "orders");
  await sees(page, /retention.ms\s+3600000\s+this topic/);
  await page.getByLabel("Use the default").check();
  await confirm(page, "Change a setting", "orders");
  await sees(page, /\nretention.ms\s+604800000\s+default/);

  await confirm(page, "Delete the topic", "orders");
  await eventually(async () => assert.deepEqual(await column(page, "Topics"), ["__consumer_offsets"]));
  await sees(page, "✓ the topic orders is deleted");
});

test("a group with markup in its name is deleted after that name is typed", async () => {
  const broker = await shop();
  await broker.run(["group", "seek", MARKUP, "--topic", "orders", "--to-latest", "--yes"]);
  const page = await open(`${broker.url}/#/groups/${encodeURIComponent(MARKUP)}`);
  await confirm(page, "Delete the group", MARKUP);
  await eventually(async () => assert.deepEqual(await column(page, "Groups"), ["shop"]));
});

test("a compacted topic is emptied, and keeps its settings", async () => {
  const broker = await dev("--topic", "state:1:1:compact");
  await broker.produce("state", [{ key: "k", value: "v" }]);
  const settings = await broker.run("config describe --topic state");
  const page = await open(`${broker.url}/#/topics/state`);
  await sees(page, /Records\s+up to 1/);
  await confirm(page, "Empty the topic", "state");
  await sees(page, /the records are deleted.*0 records/s);
  assert.equal(await broker.run("config describe --topic state"), settings);
  assert.doesNotMatch(await broker.run("history --topic state"), /cleanup.policy.*delete/);
});

test("a setting that does not exist cannot get its default", async () => {
  const broker = await shop();
  const page = await open(`${broker.url}/#/topics/orders/settings`);
  await page.getByRole("button", { name: "Change retention.ms" }).click();
  await page.getByLabel("Setting", { exact: true }).fill("retension.ms");
  await page.getByLabel("Use the default").check();
  await confirm(page, "Change a setting", "orders");
  await sees(page, /nothing was changed.*retension.ms.*retention.ms/);
});

test("nothing happens without the setting, without the name, or for another site", async () => {
  const off = await shop("--set", "admin.actions.destructive.enable=false");
  const on = await shop();
  for (const { route, body, confirm } of ACTIONS) {
    assert.match(await (await off.post(route, { ...body, confirm })).text(), /admin.actions.destructive.enable/);
    assert.equal((await on.post(route, { ...body, confirm: "other" })).status, 400);
    assert.equal((await on.post(route, body)).status, 422);
    assert.equal((await on.post(route, { ...body, confirm }, { "sec-fetch-site": "cross-site" })).status, 403);
  }
  for (const broker of [off, on]) await assertUntouched(broker);

  const page = await open(`${off.url}/#/topics/orders`);
  await sees(page, /Produce a record.*an order/s);
  assert.doesNotMatch(await page.locator("main").innerText(), /Empty the topic|Delete the topic/);
});

test("each action needs the permission of its Kafka request, and is logged with its user", async () => {
  const broker = await shop(...WITH_ACLS);
  await broker.run("user add ann --password-file -", "password");
  for (const resource of ["--topic orders", "--group shop"]) await broker.run(`acl add --user ann ${resource} --operation read`);
  const page = await open(`${broker.url}/#/topics/orders`);
  await logIn(page, "ann", "password");
  await sees(page, "Logged in as ann");
  const session = { "ketcd-session": await page.evaluate(() => sessionStorage.session) };
  await page.close();

  for (const { route, body, confirm, logged } of ACTIONS) {
    assert.equal((await broker.post(route, { ...body, confirm })).status, 401);
    assert.match(await (await broker.post(route, { ...body, confirm }, session)).text(), /ACLs do not allow user/);
    await eventually(async () => assert.match(broker.log.text, new RegExp(`do not allow .* to ${logged}.* user="?ann`)));
  }
  await assertUntouched(broker);

  await broker.run("acl add --user ann --topic orders --operation alter-configs");
  for (const resource of ["--topic orders", "--group shop"]) await broker.run(`acl add --user ann ${resource} --operation delete`);
  for (const { route, body, confirm, logged } of ACTIONS) {
    await eventually(async () => assert.equal((await broker.post(route, { ...body, confirm }, session)).status, 200, route));
    await eventually(async () => assert.match(broker.log.text, new RegExp(`asks to ${logged}.* user="?ann"? .*${confirm}`)));
  }
  assert.equal(await broker.run("topic list -o json"), "[]\n");
});
