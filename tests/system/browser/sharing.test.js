import assert from "node:assert/strict";
import { test } from "node:test";

import { MARKUP, WITH_ACLS, column, dev, eventually, isReadable, openAs, openTab, sees } from "./harness.js";

const TOKEN = { headers: { authorization: "Bearer sesame" } };
const TOPICS = ["--topic", "shop.orders:3,salaries:3"];
const cluster = await withTeams(await dev(...WITH_ACLS, ...TOPICS, "--set", "admin.token=sesame"));

/** Adds a team's user, an administrator, a user who only watches the brokers, and records. @param {import("./harness.js").Dev} broker */
async function withTeams(broker) {
  const ofTeam = "--topic shop.orders --operation read --operation write --operation describe-configs";
  await broker.addUser("ann", ofTeam, "--group shop --operation read");
  await broker.addUser("boss", "--cluster --operation describe --operation describe-configs", "--topic * --operation describe");
  await broker.addUser("watcher", "--cluster --operation describe-configs");
  const everywhere = [0, 1, 2].map((partition) => ({ partition, value: "v" }));
  for (const topic of ["shop.orders", "salaries"]) await broker.produce(topic, everywhere);
  return broker;
}

/** @param {import("./harness.js").Page} page @param {string} route */
async function fetchAsUserOf(page, route) {
  return fetch(new URL(`api/${route}`, page.url()), { headers: { "ketcd-session": await page.evaluate(() => sessionStorage.session) } });
}

test("the clients of the cluster and of a topic are listed, and a team sees only its own", async () => {
  await cluster.run("topic consume shop.orders --from start -e -X sasl.username=ann -X sasl.password=password");
  const boss = await openAs(`${cluster.url}/#/clients`, "boss");
  await sees(boss, /admin\s+ketcd-cli\s+127.0.0.1.*salaries, shop.orders.*ann\s+ketcd-cli.*shop.orders\s.*#0/s);
  await isReadable(boss);
  await boss.goto(`${cluster.url}/#/topics/salaries/clients`);
  await eventually(async () => assert.deepEqual(await column(boss, "Clients"), ["admin"]));

  const ann = await openAs(`${cluster.url}/#/topics/shop.orders/clients`, "ann");
  await sees(ann, "only your own clients");
  assert.deepEqual(await column(ann, "Clients"), ["ann"]);
  for (const route of ["clients?user=admin", "clients?topic=salaries"]) assert.equal((await fetchAsUserOf(ann, route)).status, 403, route);
  assert.equal((await cluster.fetch("clients", TOKEN)).status, 403);
  await Promise.all([boss.close(), ann.close()]);
});

test("the history is searched, with the permissions of the command", async () => {
  await cluster.run("topic alter salaries -c retention.ms=9d");
  await cluster.run(["acl", "add", "--user", "ann", "--group", MARKUP, "--operation", "read"]);
  const boss = await openAs(`${cluster.url}/#/history`, "boss");
  await sees(boss, MARKUP);
  await isReadable(boss);
  await boss.getByLabel("Topic", { exact: true }).fill("salaries");
  await boss.keyboard.press("Enter");
  await eventually(async () => {
    const printed = JSON.parse(await cluster.run("history --topic salaries -o json")).map((/** @type {Change} */ it) => it.what);
    assert.match(printed.at(-1), /retention.ms/);
    assert.deepEqual(await column(boss, "Changes", 3), printed.toReversed());
  });
  await boss.goto(`${cluster.url}/#/history?most=1`);
  await boss.getByRole("link", { name: "Show more" }).click();
  await eventually(async () => assert.ok((await column(boss, "Changes")).length > 1));

  const watcher = await openAs(`${cluster.url}/#/history`, "watcher");
  await sees(watcher, "it needs the Describe permission on the cluster");
  assert.equal((await cluster.fetch("history", TOKEN)).status, 403);
  await Promise.all([boss.close(), watcher.close()]);
});

test("a topic shows its limits, and only the actions that the user may take", async () => {
  for (const limits of ["shop. partitions=10 retention=1d bytes=1GiB", "sal partitions=7"]) await cluster.run(`limit set ${limits}`);
  const page = await openAs(`${cluster.url}/#/topics/shop.orders`, "ann");
  await sees(page, "Produce a record");
  assert.doesNotMatch(await page.locator("main").innerText(), /Empty the topic|Delete the topic/);
  await openTab(page, "Settings");
  await sees(page, /Limits.*topic shop.orders breaks.*at most 1 GiB on a broker.*shop.\s+partitions\s+at most 10\s+3.*at most 1 d\s+7 d/s);
  await sees(page, "retention.ms");
  assert.doesNotMatch(await page.locator("main").innerText(), /Change|\bsal\b/);
  await isReadable(page);
  await page.getByRole("link", { name: "Topics" }).click();
  await sees(page, /shop.orders.*Only the topics that you may describe are listed/s);
  assert.doesNotMatch(await page.locator("main").innerText(), /Create a topic/);
  await page.close();
});

test("the lag of a group says that it lacks the topics that the user may not see", async () => {
  await cluster.run("group seek shop --topic shop.orders --topic salaries --to-earliest --yes");
  const page = await openAs(`${cluster.url}/#/groups/shop`, "ann");
  await sees(page, /Lag\s+3 or more.*also reads topics that you may not see/s);
  assert.doesNotMatch(await page.locator("main").innerText(), /salaries/);
  await page.close();
});

test("records leave the screen with the permission, and with a logout that does not reach the broker", async () => {
  await cluster.addUser("guest", "--topic salaries --operation read");
  const page = await openAs(`${cluster.url}/#/topics/salaries`, "guest");
  await sees(page, "3 records");
  await cluster.run("acl delete --user guest --topic salaries --yes");
  await eventually(async () => assert.equal(await page.locator("table").count(), 0));

  await cluster.run("acl add --user guest --topic salaries --operation read");
  await sees(page, "3 records");
  await page.route("**/api/**", (route) => route.abort());
  await page.getByRole("button", { name: "Log out" }).click();
  await eventually(async () => assert.equal(await page.locator("table").count(), 0));
  await page.unrouteAll();
  await sees(page, "Log in as a user");
  await page.close();
});

test("a user who sees no topic gets the true state of the cluster, without the name of a topic", async () => {
  // Several nodes have no SASL, so the commands and the brokers are anonymous. The web UI still has logins.
  const acls = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS"];
  const cluster = await withTeams(await dev("--nodes", "3", ...TOPICS, ...acls.flatMap((setting) => ["--set", setting])));
  await cluster.run("topic create payroll -p 3 -r 1");
  process.kill(cluster.pidOf(3), "SIGKILL");
  const page = await openAs(cluster.url, "watcher");
  await sees(page, /broker 3 is offline.*ketcd cluster drain 3.*1 partition without a leader, in topics that you may not see/s);
  const { brokers } = JSON.parse((await cluster.attempt("cluster -o json")).out);
  const replicas = brokers.map((/** @type {Broker} */ it) => String(it.replicas));
  await eventually(async () => assert.deepEqual(await column(page, "Brokers", 6), replicas));
  assert.doesNotMatch(await (await fetchAsUserOf(page, "cluster")).text(), /payroll|salaries|shop\.orders|__consumer|unregister/);
  await page.close();
});
