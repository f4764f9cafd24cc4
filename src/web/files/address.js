// The address names the view and all its choices, such as #/topics/orders?sort=Size, so that it can be sent to a colleague.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Options */

/** The parts of the path, and the options. */
export function address() {
  const [, path = "", query] = /^#?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { path, options: new URLSearchParams(query) };
}

/** The query with those options that have a value. @param {Options} options */
export function query(options) {
  const given = Object.entries(options).filter(([, value]) => value != null && value !== "" && value !== false);
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return text && `?${text}`;
}

/** The address of a view. @param {(string | number)[]} parts */
export function to(...parts) {
  return `#/${parts.map(encodeURIComponent).join("/")}`;
}

/** This view with other options. @param {Options} changes */
export function here(changes) {
  const { path, options } = address();
  return `#${path}${query({ ...Object.fromEntries(options), ...changes })}`;
}

/** Sets the controls of a form as the address says. @param {HTMLFormElement} form @param {string} selector */
export function fill(form, selector = "input, select") {
  const { options } = address();
  for (const control of form.querySelectorAll(selector)) {
    if (control instanceof HTMLInputElement && control.type === "checkbox") control.checked = options.has(control.name);
    else if (control instanceof HTMLInputElement || control instanceof HTMLSelectElement) control.value = options.get(control.name) ?? "";
  }
}
