import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:http";
import { test } from "node:test";

import { WITH_ACLS, column, dev, eventually, isReadable, logIn, open, openAs, openTab, sees } from "./harness.js";

test("records need a login, and the user's access rules apply", async () => {
  const broker = await dev("--sasl", "--topic", "orders,salaries");
  await broker.run("user add ann --password-file -", "pässword");
  await broker.run("acl add --user ann --topic orders --operation read");
  await broker.run("acl add --user ann --topic salaries --operation describe");
  await broker.produce("orders", [{ value: "an order" }]);
  await broker.produce("salaries", [{ value: "a salary" }]);
  assert.equal((await broker.fetch("records?topic=orders")).status, 401);
  const page = await open(`${broker.url}/#/topics/orders/records`);
  await logIn(page, "ann", "wrong");
  await sees(page, "wrong user or password");
  await isReadable(page);
  await logIn(page, "ann", "pässword");
  await sees(page, /Logged in as ann.*an order/s);
  await page.goto(`${broker.url}/#/topics/salaries/records`);
  await sees(page, 'the ACLs do not allow user "ann" to read topic "salaries"');

  const sessionOfPage = async () => ({ headers: { "ketcd-session": await page.evaluate(() => sessionStorage.session) } });
  const first = await sessionOfPage();
  assert.equal((await broker.fetch("records?topic=orders", first)).status, 200);
  await page.getByRole("button", { name: "Log out" }).click();
  await sees(page, /log in as a user/i);
  assert.equal((await broker.fetch("records?topic=orders", first)).status, 401, "a logout ends the session");
  await logIn(page, "ann", "pässword");
  await sees(page, "Logged in as ann");
  const second = await sessionOfPage();
  await broker.run("user add ann --replace --password-file -", "another");
  assert.equal((await broker.fetch("records?topic=orders", second)).status, 401, "a new password ends the session");

  const attempt = async (/** @type {string} */ password) => (await broker.post("session", { user: "ann", password })).status;
  const statuses = await Promise.all(Array.from({ length: 20 }, () => attempt("guess")));
  assert.ok(statuses.filter((status) => status !== 429).length <= 5, `${statuses}`);
  assert.equal(await attempt("another"), 429);
});

test("a user needs no token, and sees what the ACLs allow", async () => {
  const broker = await dev(
    ...WITH_ACLS,
    "--topic",
    "orders:1,salaries:1",
    "--set",
    "admin.token=sesame",
    "--set",
    "admin.metrics.token=scrape",
  );
  await broker.run("user add ann --password-file -", "password");
  await broker.run("acl add --user ann --topic orders --operation read");
  await broker.run("acl add --user ann --group shop --operation describe");
  for (const group of ["shop", "payroll"]) await broker.run(`group seek ${group} --topic orders --topic salaries --to-latest --yes`);
  const page = await open(broker.url);
  await logIn(page, "ann", "password");
  await eventually(async () => assert.deepEqual(await column(page, "Topics"), ["orders"]));
  assert.doesNotMatch(await page.locator("body").innerText(), /ACLs do not allow|Overview/);
  await page.getByRole("link", { name: "orders" }).click();
  await openTab(page, "Consumer groups");
  await eventually(async () => assert.deepEqual(await column(page, "Consumer groups"), ["shop"]));
  await page.getByRole("link", { name: "shop" }).click();
  await eventually(async () => assert.deepEqual(await column(page, "Partitions"), ["orders-0"]));
  const headers = { "ketcd-session": await page.evaluate(() => sessionStorage.session) };
  const refused = [
    "cluster",
    "traffic",
    "broker?id=1",
    "acls",
    "users",
    "topic?topic=salaries",
    "settings?topic=orders",
    "lag?group=payroll",
  ];
  for (const route of refused) assert.ok([403, 422].includes((await broker.fetch(route, { headers })).status), route);
  for (const route of ["topics", "groups", "lag"])
    assert.doesNotMatch(await (await broker.fetch(route, { headers })).text(), /salaries|payroll/);

  await broker.run("acl add --user ann --cluster --operation describe");
  await page.getByRole("link", { name: "Access" }).click();
  await sees(page, /User:ann\s+allow\s+describe\s+group\s+shop.*Users.*ann\s+SCRAM/is);
  await isReadable(page);

  const status = async (/** @type {string} */ path, /** @type {string} */ token) =>
    (await fetch(`${broker.url}/${path}`, { headers: { authorization: `Bearer ${token}` } })).status;
  const paths = ["metrics", "version", "api/cluster", "api/why?topic=orders&partition=0", "api/acls"];
  assert.deepEqual(await Promise.all(paths.map((path) => status(path, "scrape"))), [200, 401, 401, 401, 401]);
  assert.deepEqual(await Promise.all(paths.map((path) => status(path, "sesame"))), [200, 200, 200, 200, 403]);
  assert.equal((await fetch(`${broker.url}/metrics`, { headers })).status, 401);
});

test("a user logs in over TLS, and the view is cleared when the session ends", async () => {
  const broker = await dev(...WITH_ACLS, "--tls", "--set", "admin.tls=true", "--set", "admin.token=sesame");
  assert.match(broker.url, /^https:/);
  for (const user of ["ann", "bob"]) await broker.addUser(user, "--cluster --operation describe");
  await broker.run("acl add --user * --topic everybody --operation read");
  const page = await openAs(`${broker.url}/#/access?search=ann`, "ann");
  assert.equal(await page.locator(":focus").innerText(), "ACLs and users");
  await eventually(async () => assert.deepEqual(await column(page, "ACLs"), ["User:*", "User:ann"]));
  assert.deepEqual(await column(page, "Users"), ["ann"]);

  // With the token, the port stays open after the session.
  await page.evaluate(() => sessionStorage.setItem("token", "sesame"));
  await broker.run("user delete ann --yes");
  await page.clock.fastForward(10_000);
  await sees(page, /your session has ended.*Log in as a user of the cluster to see ACLs/s);
  assert.equal(await page.locator("table").count(), 0);

  await logIn(page, "bob", "password");
  await sees(page, "User:*");
  await broker.run("acl delete --user bob --cluster --yes");
  await page.clock.fastForward(10_000);
  await sees(page, "the ACLs do not allow");
  await eventually(async () => assert.equal(await page.locator("table").count(), 0));
});

test("a session that has expired is announced", async () => {
  const broker = await dev("--sasl", "--topic", "orders");
  await broker.addUser("ann");
  await broker.produce("orders", [{ value: "an order" }]);
  const page = await openAs(`${broker.url}/#/topics/orders`, "ann");
  await sees(page, "an order");
  // After an hour, the broker treats a session as it treats one that it has ended.
  const headers = { "ketcd-session": await page.evaluate(() => sessionStorage.session) };
  await broker.fetch("session", { method: "DELETE", headers });
  await sees(page, /your session has ended.*Log in as a user of the cluster, or give the token/s);
  assert.doesNotMatch(await page.locator("main").innerText(), /an order|Logged in/);
});

test("a secret that is set differs from one that is not", async () => {
  const broker = await dev("--set", "admin.metrics.token=scrape");
  const page = await open(`${broker.url}/#/brokers/0?search=token`);
  await sees(page, /admin.metrics.token\s+\(hidden\).*admin.token\s+-/s);
});

test("a cluster without logins shows records only to a user with a password", async () => {
  const broker = await dev("--topic", "orders", "--set", "admin.records.open=false");
  await broker.run("user add ann --password-file -", "password");
  const page = await open(`${broker.url}/#/topics/orders/records`);
  await logIn(page, "ann", "password");
  await sees(page, "0 records");
  assert.equal((await broker.fetch("records?topic=orders")).status, 403);
});

test("without passwords the view of records says that it is not to be had", async () => {
  const settings = ["ssl.client.auth=required", "admin.tls=true", "admin.token=sesame"].flatMap((setting) => ["--set", setting]);
  const broker = await dev("--tls", ...settings, "--topic", "orders");
  assert.match(broker.url, /^https:/);
  const page = await open(`${broker.url}/#/topics/orders/records`, { ignoreHTTPSErrors: true });
  await page.getByLabel("Token").fill("sesame");
  await page.keyboard.press("Enter");
  await sees(page, "authenticate with certificates or OAuth");
  const request = { headers: { authorization: "Bearer sesame" } };
  assert.equal(await page.evaluate(async (request) => (await fetch("api/records?topic=orders", request)).status, request), 403);
  await page.goto(`${broker.url}/#/topics/orders`);
  await sees(page, /Partition.*Leader.*In sync/s);
  await page.getByRole("link", { name: "Overview" }).click();
  await sees(page, "✓ healthy");
});

test("the token, the host name and the site are checked", async () => {
  const broker = await dev("--set", "admin.token=sesame", "--set", "admin.hosts=kafka.shop.example");
  for (const route of ["cluster", "session", "records?topic=a"]) assert.equal((await broker.fetch(route)).status, 401, route);
  const page = await open(broker.url);
  await sees(page, "Log in as a user");
  assert.equal(await page.locator(".problems").count(), 0);
  for (const token of ["wrong €", "sesame"]) {
    await eventually(async () => assert.equal(await page.getByLabel("Token").inputValue(), ""));
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
    await sees(page, token === "sesame" ? "✓ healthy" : "the token is wrong");
  }

  const ask = async (/** @type {string} */ path, /** @type {Record<string, string>} */ headers) => {
    const { hostname, port } = new URL(broker.url);
    const [response] = await once(get({ hostname, port, path, headers }), "response");
    return /** @type {import("node:http").IncomingMessage} */ (response).resume();
  };
  const index = await ask("/", { host: "kafka.shop.example" });
  assert.match(String(index.headers["content-security-policy"]), /^default-src 'none'; script-src 'self';/);
  assert.equal((await ask("/", { host: "other.example" })).statusCode, 421);
  assert.equal((await ask("/page/../api/cluster", {})).statusCode, 404);
  assert.equal((await ask("/api/cluster", { authorization: "Bearer sesame", "sec-fetch-site": "same-site" })).statusCode, 403);
});
