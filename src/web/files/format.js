// Numbers, sizes, times and the bytes of records as text.

const NUMBER = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
/** @type {[string, number][]} */
const TIME_UNITS = [
  ["d", 86_400],
  ["h", 3_600],
  ["min", 60],
  ["s", 1],
];
/** The most characters or bytes that are shown of a key, a header or a value. */
const SHOWN_MAX = 16_384;
/** The most characters of a key or a value in a row that is not expanded. */
const LINE_MAX = 300;

/** The state of a broker or of a replica's data, in the words of the command line's tables. @param {string} state */
export function stateLabel(state) {
  /** @type {Record<string, string>} */
  const labels = { away: "offline", counts: "intact", refuted: "maybe lost" };
  return labels[state] ?? state;
}

export const number = NUMBER.format;
export const short = SHORT.format;

/** @param {number} amount @param {string} noun */
export function count(amount, noun) {
  return `${number(amount)} ${noun}${amount === 1 ? "" : "s"}`;
}

/** @param {number} size */
export function bytes(size) {
  const power = Math.min(Math.floor(Math.log2(Math.max(size, 1)) / 10), 5);
  return `${number(size / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/** With the two largest units: "3 min 10 s". @param {number} ms */
export function duration(ms) {
  let seconds = Math.floor(ms / 1000);
  const parts = TIME_UNITS.map(([unit, size]) => {
    const amount = Math.floor(seconds / size);
    seconds %= size;
    return amount > 0 ? `${amount} ${unit}` : "";
  });
  const first = parts.findIndex(Boolean);
  return first < 0
    ? "0 s"
    : parts
        .slice(first, first + 2)
        .join(" ")
        .trim();
}

/** In UTC, like every time on the page. @param {number} ms */
export function timeOfDay(ms) {
  return new Date(ms).toLocaleTimeString("en-GB", { timeZone: "UTC" });
}

/** In UTC, as --from reads it. A producer can send a timestamp that is no date. @param {number} ms */
export function timestamp(ms) {
  return new Date(ms).toJSON() ?? `@${ms}`;
}

/** Whether it is no UTF-8, or has control characters that no text has. @param {Bytes} data */
function isBinary(data) {
  return data !== null && (typeof data !== "string" || /[\0-\x08\x0e-\x1a]/.test(data.slice(0, SHOWN_MAX)));
}

/** @param {NonNullable<Bytes>} data */
function bytesOf(data) {
  return typeof data === "string" ? new TextEncoder().encode(data) : Uint8Array.from(atob(data.base64), (char) => char.charCodeAt(0));
}

/** The integer of Java's serializers that has this size. @param {Bytes} data */
function integerType(data) {
  const size = data === null ? 0 : bytesOf(data).length;
  return size === 4 ? "int32" : size === 8 ? "int64" : undefined;
}

/**
 * "int32" or "int64" if these keys or values are integers, else "text". Some integers have the bytes of a text, so the majority decides.
 * @param {Bytes[]} all
 */
export function commonForm(all) {
  const present = all.filter((data) => data !== null);
  if (present.filter(isBinary).length * 2 <= present.length) return "text";

  const type = integerType(present[0] ?? null);
  return type && present.every((data) => integerType(data) === type) ? type : "text";
}

/**
 * How one key or value is shown: "text", "hex", "int32" or "int64".
 * @param {Bytes} data
 * @param {string | null} chosen What the user has chosen for all records.
 * @param {string} common The `commonForm` of the records on the page.
 */
export function formOf(data, chosen, common) {
  if (chosen === "hex") return "hex";
  if (chosen === "text" || chosen === "json") return "text";

  const type = chosen === "integer" || common !== "text" ? integerType(data) : undefined;
  return type ?? (isBinary(data) ? "hex" : "text");
}

/** All of a key, a header or a value. @param {NonNullable<Bytes>} data @param {string} form */
export function whole(data, form) {
  if (form === "hex") return hex(bytesOf(data));
  if (form === "int32") return String(new DataView(bytesOf(data).buffer).getInt32(0));
  if (form === "int64") return String(new DataView(bytesOf(data).buffer).getBigInt64(0));
  return typeof data === "string" ? data : new TextDecoder().decode(bytesOf(data));
}

/** As much as fits into one line of a table. @param {NonNullable<Bytes>} data @param {string} form */
export function beginning(data, form) {
  const text = form === "hex" ? hex(bytesOf(data).subarray(0, LINE_MAX)) : whole(data, form);
  return text.slice(0, LINE_MAX).replace(/\s+/g, " ") + (text.length > LINE_MAX ? "…" : "");
}

/**
 * As much as the page shows. The form "json" indents a text that is JSON, and leaves other texts as they are.
 * @param {NonNullable<Bytes>} data
 * @param {string} form
 */
export function content(data, form) {
  if (form === "hex") {
    const all = bytesOf(data);
    return hex(all.subarray(0, SHOWN_MAX)) + rest(all.length, "byte");
  }

  const all = whole(data, form);
  const text = all.slice(0, SHOWN_MAX);
  return (form === "json" && isJson(all) ? indented(text) : text) + rest(all.length, "character");
}

/** @param {Uint8Array} data */
function hex(data) {
  return Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

/** @param {number} length @param {string} unit */
function rest(length, unit) {
  return length > SHOWN_MAX ? `\n… and ${count(length - SHOWN_MAX, `more ${unit}`)}; "Copy" takes all` : "";
}

/** @param {string} text */
function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Changes only white space and escapes: JSON.stringify would round large numbers and reorder keys. @param {string} json */
function indented(json) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    else if (token === "}" || token === "]") depth -= 1;
    if (token === "{" || token === "[" || token === ",") return token + line();
    if (token === "}" || token === "]") return line() + token;
    if (token.includes("\\u") && isJson(token)) return JSON.stringify(JSON.parse(token));
    return token === ":" ? ": " : token.trim();
  });
}
