// The ACLs and the users.

import { loginHint } from "./account.js";
import { get } from "./api.js";
import { h, show } from "./dom.js";
import { mainTable, search, searchedWord, table } from "./table.js";

/** @template Row @typedef {import("./table.js").Column<Row>} Column */

const PAUSE_MS = 10_000;

/** @type {[Column<Acl>, ...Column<Acl>[]]} */
const ACLS = [
  { name: "Principal", value: (it) => it.principal, wraps: true },
  { name: "Permission", value: (it) => it.permission },
  { name: "Operation", value: (it) => it.operation },
  { name: "Resource", value: (it) => it.resource },
  { name: "Name", value: (it) => it.name, wraps: true },
  { name: "Pattern", value: (it) => it.pattern },
  { name: "Host", value: (it) => it.host },
];

/** @type {Column<User>[]} */
const USERS = [
  { name: "User", value: (it) => it.user, wraps: true },
  { name: "Mechanisms", value: (it) => it.mechanisms.join(", "), wraps: true },
];

/** An ACL for all users applies to the one that is searched for too. @param {Acl} acl @param {string} word */
function appliesTo({ principal }, word) {
  return principal === "User:*" || principal.toLowerCase().includes(word);
}

/** @returns {View} */
export function access() {
  const [field, content] = [search("Search principals"), h("div")];
  /** @type {User[] | undefined} */
  let users;
  /** Without an authorizer, the broker's error. @type {Acl[] | string} */
  let acls = [];
  return {
    title: "ACLs and users",
    elements: [field, content],
    needsLogin: true,
    async load() {
      field.hidden = Boolean(loginHint(""));
      if (field.hidden) return Infinity;
      users = await get("users");
      acls = await get("acls").catch((/** @type {Error} */ error) => error.message);
      return PAUSE_MS;
    },
    draw() {
      if (!users) return show(content, loginHint("ACLs and users"));
      const rules = typeof acls === "string" ? h("p", { class: "faint" }, acls) : mainTable("ACLs", ACLS, acls, appliesTo);
      const found = users.filter(({ user }) => `user:${user.toLowerCase()}`.includes(searchedWord()));
      show(content, h("h2", {}, "ACLs"), rules, h("h2", {}, "Users"), table("Users", USERS, found));
    },
  };
}
