// Brokers and a browser for the tests. Both are on loopback, and end with the test's process. mod.rs removes their files.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import axe from "axe-core";
import { Kafka, logLevel } from "kafkajs";
import { chromium } from "playwright-core";

/** @typedef {import("playwright-core").Page} Page */

const KETCD = process.env.KETCD ?? "ketcd";
/** The limit of every wait. */
export const TIMEOUT_MS = Number(process.env.TIMEOUT_MS);
export const IS_LONG = Boolean(process.env.KETCD_TEST_LONG);
/** The options of `ketcd dev` with which a user may do only what ACLs allow. */
export const WITH_ACLS = ["--sasl", "--set", "allow.everyone.if.no.acl.found=false"];
export const MARKUP = "<img src=x onerror=alert(1)>";

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});
/** @type {import("node:child_process").ChildProcess[]} */
const processes = [];
/** What no page may ever do. @type {string[]} */
const faults = [];

process.on("exit", () => processes.forEach((child) => child.kill()));
after(async () => {
  await browser.close();
  const running = processes.filter((child) => child.exitCode === null && child.signalCode === null);
  await Promise.all(running.map((child) => child.kill() && once(child, "exit")));
  assert.deepEqual(faults, []);
});

/** Starts a server, and returns what it prints until it is ready. @param {string[]} words */
export async function serve(...words) {
  const child = spawn(KETCD, words, { stdio: ["ignore", "pipe", "pipe"] });
  processes.push(child);
  const log = { text: "" };
  child.stderr.setEncoding("utf8").on("data", (more) => (log.text += more));
  const closed = once(child, "close");
  let screen = "";
  for await (const line of createInterface(child.stdout)) {
    screen += `${line}\n`;
    if (line.startsWith("ready")) return { screen, pid: child.pid ?? 0, log };
  }
  await closed;
  throw new Error(log.text);
}

/** Starts `ketcd dev`. @param {string[]} options @returns {Promise<Dev>} */
export async function dev(...options) {
  const data = mkdtempSync(join(tmpdir(), "data-"));
  // Several nodes need fixed ports, which mod.rs has reserved for one cluster. No test waits for the end of a single broker's session.
  const more = options.includes("--nodes")
    ? ["--port", String(process.env.CLUSTER_PORT)]
    : ["--port", "0", "--set", "etcd.session.ttl=300s"];
  const { screen, pid, log } = await serve("dev", "--data", data, ...more, ...options);
  return new Dev(screen, pid, data, log);
}

export class Dev {
  /** @param {string} screen @param {number} pid @param {string} data @param {{ text: string }} log What it has logged so far. */
  constructor(screen, pid, data, log) {
    this.log = log;
    this.screen = screen;
    this.pid = pid;
    this.data = data;
    this.url = /^.*\n +web UI +(\S+)/.exec(screen)?.[1] ?? assert.fail(`the web UI's address is not first:\n${screen}`);
    this.address = /(?:kafka|node 1) +(\S+)/.exec(screen)?.[1] ?? "";
    const settings = /settings in (\S+)/.exec(screen)?.[1];
    this.login = settings ? ["--command-config", settings] : [];
  }

  /** @param {number} id Of one of several nodes. */
  pidOf(id) {
    return Number(new RegExp(`node ${id} .* pid (\\d+)`).exec(this.screen)?.[1]);
  }

  /** Runs a command against it. @param {string | string[]} command */
  async attempt(command, input = "", timeout = `${TIMEOUT_MS}ms`) {
    const words = typeof command === "string" ? command.split(" ") : command;
    const child = spawn(KETCD, [...words, "-b", this.address, "--timeout", timeout, ...this.login]);
    child.stdin.on("error", () => {}).end(input);
    const [out, errors, [code]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, "exit")]);
    return { out, errors, code };
  }

  /** Runs a command that must succeed. @param {string | string[]} command */
  async run(command, input = "") {
    const { out, errors, code } = await this.attempt(command, input);
    assert.equal(code, 0, `${command}: ${errors}`);
    return out;
  }

  /** @param {string} topic @param {object[]} records */
  produce(topic, records) {
    return this.run(
      `topic produce ${topic} -i json --keep-partitions`,
      records.map((it) => JSON.stringify({ partition: 0, ...it })).join("\n"),
    );
  }

  /** A client of it, for what the commands cannot do. @param {string} [clientId] */
  kafka(clientId) {
    const limits = { connectionTimeout: TIMEOUT_MS, requestTimeout: TIMEOUT_MS };
    return new Kafka({ brokers: [this.address], clientId, logLevel: logLevel.NOTHING, ...limits });
  }

  /** Adds a user whose password is "password". @param {string} name @param {string[]} grants Options of `ketcd acl add`. */
  async addUser(name, ...grants) {
    await this.run(`user add ${name} --password-file -`, "password");
    for (const grant of grants) await this.run(`acl add --user ${name} ${grant}`);
  }

  /** @param {string} path @param {RequestInit} [request] */
  fetch(path, request) {
    return fetch(`${this.url}/api/${path}`, request);
  }

  /** @param {string} path @param {object} body @param {Record<string, string>} headers */
  post(path, body, headers = {}) {
    return this.fetch(path, { method: "POST", headers: { "content-type": "application/json", ...headers }, body: JSON.stringify(body) });
  }
}

/** @param {Page} page @param {string} user @param {string} password */
export async function logIn(page, user, password) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

/** Opens a new tab. Its timers can be advanced. @param {string} url @param {import("playwright-core").BrowserContextOptions} options */
export async function open(url, options = {}) {
  const page = await browser.newPage({ viewport: { width: 1600, height: 900 }, ...options });
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on("pageerror", (error) => faults.push(String(error.stack)));
  page.on("dialog", () => faults.push("a user's script has run"));
  page.on("console", (message) => /Content.Security.Policy|Trusted/.test(message.text()) && faults.push(message.text()));
  page.on("request", (request) => request.url().startsWith(new URL(url).origin) || faults.push(request.url()));
  await page.clock.install();
  await page.goto(url);
  return page;
}

/** Opens a new tab, and logs in as a user of `addUser`. @param {string} url @param {string} user */
export async function openAs(url, user) {
  const page = await open(url, { ignoreHTTPSErrors: true });
  await logIn(page, user, "password");
  await sees(page, `Logged in as ${user}`);
  return page;
}

/** Repeats a check until it passes. @param {() => Promise<unknown>} check */
export async function eventually(check) {
  for (const end = Date.now() + TIMEOUT_MS; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

/** Waits until the view has this text. @param {Page} page @param {string | RegExp} wanted */
export function sees(page, wanted) {
  return eventually(async () => {
    const shown = await page.locator("main").innerText();
    assert.ok(typeof wanted === "string" ? shown.includes(wanted) : wanted.test(shown), `${wanted} is not in:\n${shown.slice(0, 3_000)}`);
  });
}

/** The texts of one column of a table. @param {Page} page @param {string} name */
export function column(page, name, index = 1) {
  return page.locator(`table[aria-label="${name}"] td:nth-child(${index})`).allInnerTexts();
}

/** Opens the form of a destructive action, and sends it with the name. @param {Page} page @param {string} title @param {string} name */
export async function confirm(page, title, name) {
  const form = page.locator("details", { hasText: title });
  if ((await form.getAttribute("open")) === null) await form.locator("summary").click();
  const button = form.getByRole("button", { name: title });

  await form.getByLabel("Type the name").fill(name.slice(1));
  assert.ok(await button.isDisabled());
  await form.getByLabel("Type the name").fill(name);
  await isReadable(page);
  await button.click();
}

/** Opens a tab of a topic's page. @param {Page} page @param {string} name */
export function openTab(page, name) {
  return page.getByRole("navigation", { name: "Parts of the topic" }).getByRole("link", { name }).click();
}

/**
 * Checks the view with the rules of axe for contrast, keyboards and screen readers, narrow and dark, then wide and light.
 * With SCREENS, that folder gets a picture of each.
 * @param {Page} page
 */
export async function isReadable(page) {
  await page.evaluate(axe.source);
  for (const [width, colorScheme] of /** @type {const} */ ([
    [375, "dark"],
    [1600, "light"],
  ])) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    await eventually(async () => assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "too wide"));
    const { violations } = /** @type {axe.AxeResults} */ (await page.evaluate("axe.run({ preload: false })"));
    assert.deepEqual(
      violations.map(({ help, nodes }) => `${help}: ${nodes[0]?.html}`),
      [],
    );
    const name = `${(await page.title()).replace(/\W+/g, "-")}${width}.png`;
    if (process.env.SCREENS) await page.screenshot({ path: join(process.env.SCREENS, name) });
  }
  assert.equal(await page.locator("img").count(), 0);
}
