// The forms that can delete data. Each asks for the name of its topic or group, which the broker compares too.

import { action } from "./actions.js";
import { to } from "./address.js";
import { post } from "./api.js";
import { field, h, show, state } from "./dom.js";

/**
 * @param {{ route: keyof Actions, title: string, warning: string, kind: string, name: string }} texts
 * @param {(values: Record<string, string>) => Promise<string>} submit Returns what was done.
 * @param {import("./dom.js").Child[]} controls
 */
function confirmed({ route, title, warning, kind, name }, submit, ...controls) {
  const typed = h("input", { name: "confirm", required: true, autocomplete: "off", spellcheck: "false" });
  const button = h("button", { class: "danger", disabled: true }, title);
  typed.addEventListener("input", () => (button.disabled = typed.value !== name));

  const send = async (/** @type {Record<string, string>} */ values) => {
    const done = await submit(values);
    typed.value = "";
    button.disabled = true;
    return [h("p", {}, state(true, done))];
  };
  const folded = action(
    route,
    title,
    send,
    h("p", {}, warning),
    ...controls,
    field(`Type the name of the ${kind} to confirm`, typed),
    button,
  );
  folded.element.classList.add("danger");
  return folded;
}

/** @param {"topic" | "group"} kind @param {string} name @param {string} warning */
function deleteAction(kind, name, warning) {
  const route = /** @type {const} */ (`delete-${kind}`);
  const deletion = confirmed({ route, title: `Delete the ${kind}`, warning, kind, name }, async ({ confirm }) => {
    await post(route, { [kind]: name, confirm });
    const text = `the ${kind} ${name} is deleted`;
    deletion.element.dispatchEvent(new CustomEvent("deleted", { bubbles: true, detail: { text, list: to(`${kind}s`) } }));
    return text;
  });
  return deletion;
}

/** @param {string} topic @param {() => void} done */
export function emptyAction(topic, done) {
  const warning = `This deletes all records of ${topic}, and cannot be undone. The topic and its settings stay.`;
  return confirmed({ route: "empty-topic", title: "Empty the topic", warning, kind: "topic", name: topic }, async ({ confirm }) => {
    await post("empty-topic", { topic, confirm });
    done();
    return "the records are deleted";
  });
}

/** @param {string} topic */
export function deleteTopicAction(topic) {
  const warning = `This deletes ${topic} with all its records. A client that still uses the topic may create it again, empty.`;
  return deleteAction("topic", topic, warning);
}

/** @param {string} group */
export function deleteGroupAction(group) {
  const warning = `This deletes ${group} and its committed offsets. Its consumers must be stopped. They begin again at auto.offset.reset.`;
  return deleteAction("group", group, warning);
}

/** @param {string} topic @param {() => void} done */
export function alterAction(topic, done) {
  const key = h("input", { name: "key", required: true, size: 30, placeholder: "retention.ms" });
  const value = h("input", { name: "value" });
  const usesDefault = h("input", { type: "checkbox", name: "default" });
  usesDefault.addEventListener("change", () => (value.disabled = usesDefault.checked));

  const submit = async (/** @type {Record<string, string>} */ values) => {
    const name = key.value.trim();
    await post("alter-topic", { topic, confirm: values.confirm, configs: [[name, usesDefault.checked ? null : value.value.trim()]] });
    done();
    return `${name} is changed`;
  };
  const warning = "A shorter retention or another cleanup.policy can delete records.";
  const controls = [field("Setting", key), field("New value", value), h("label", {}, usesDefault, "Use the default")];
  const alter = confirmed({ route: "alter-topic", title: "Change a setting", warning, kind: "topic", name: topic }, submit, ...controls);

  return {
    ...alter,
    /** Opens the form for one setting. @param {Setting} setting */
    begin(setting) {
      key.value = setting.key;
      value.value = setting.value ?? "";
      usesDefault.checked = value.disabled = false;
      show(alter.result);
      alter.element.open = true;
      value.focus();
      value.select();
    },
  };
}
