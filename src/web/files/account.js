// The login and the token, above every view.

import { logIn, logOut, setToken } from "./api.js";
import { field, form, h, problems, show } from "./dom.js";

/** What the broker allows to this tab, as last loaded. @type {{ access?: Access }} */
export const session = {};

/** Whether the broker allows this action for the topic or the group of the view. @param {keyof Actions} action */
export function allows(action) {
  return session.access?.actions.includes(action) ?? false;
}

/** Says that ACLs may hide something, if any apply to the visitor. @param {string} what */
export function onlyAllowed(what) {
  return Boolean(session.access?.has_acls) && h("p", { class: "faint" }, `Only the ${what} that you may describe are listed.`);
}

/** @param {() => void} reopen Called when the visitor has become somebody else. */
export function account(reopen) {
  const [notice, who] = [h("div", { role: "alert" }), h("span")];
  const password = h("input", { type: "password", name: "password", required: true, autocomplete: "current-password" });
  const token = h("input", { type: "password", name: "token", required: true, autocomplete: "off" });
  const changed = () => {
    password.value = token.value = "";
    show(notice);
    reopen();
  };
  const failed = (/** @type {Error} */ error) => {
    password.value = "";
    show(notice, problems([error.message]));
  };
  const user = h("input", { name: "user", required: true, autocomplete: "username" });
  const fields = [field("User", user), field("Password", password), h("button", {}, "Log in")];
  const login = form((values) => logIn(values).then(changed, failed), ...fields);
  const folded = h("details", { hidden: true }, h("summary", {}, "Log in"), login);
  const logout = form(() => logOut().then(changed, failed), who, h("button", {}, "Log out"));
  const useToken = () => {
    setToken(token.value);
    changed();
  };
  const tokenForm = form(useToken, field("Token", token), h("button", {}, "Open"));
  logout.hidden = tokenForm.hidden = true;
  return {
    elements: [folded, tokenForm, logout, notice],
    /** @param {Access | undefined} access `undefined` if the port needs a login or the token. @param {boolean} needsLogin */
    show(access, needsLogin) {
      session.access = access;
      folded.hidden = access?.offers_login === false;
      folded.open ||= needsLogin || !access;
      tokenForm.hidden = access !== undefined;
      logout.hidden = !access?.logged_in_as;
      show(who, `Logged in as ${access?.logged_in_as}.`);
    },
  };
}

/** Why the visitor must log in first, or nothing. @param {string} what */
export function loginHint(what) {
  const { access } = session;
  if (access?.records === "unavailable") return problems([access.reason]);
  if (access?.records !== "login" || access.user !== null) return false;
  return h("p", {}, `Log in as a user of the cluster to see ${what}. `, h("code", {}, "ketcd user"), " manages users.");
}
