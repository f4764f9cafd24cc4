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

/** Local time of day. @param {number} ms */
export function timeOfDay(ms) {
  return new Date(ms).toLocaleTimeString("en-GB");
}

/** In UTC, as --from reads it. A producer can send a timestamp that is no date. @param {number} ms */
export function timestamp(ms) {
  return new Date(ms).toJSON() ?? `@${ms}`;
}

/** Whether it is no UTF-8, or has control characters that no text has. @param {Bytes} data */
export function isBinary(data) {
  return data !== null && (typeof data !== "string" || /[\0-\x08\x0e-\x1a]/.test(data.slice(0, SHOWN_MAX)));
}

/** @param {NonNullable<Bytes>} data */
function bytesOf(data) {
  return typeof data === "string" ? new TextEncoder().encode(data) : Uint8Array.from(atob(data.base64), (char) => char.charCodeAt(0));
}

/** The integer of Java's serializers that has this size. @param {Bytes} data */
export function integerType(data) {
  const size = data === null ? 0 : bytesOf(data).length;
  return size === 4 ? "int32" : size === 8 ? "int64" : undefined;
}

/**
 * How the keys or the values of a topic are shown: "text", "int32", "int64" or "hex".
 * @param {string} before The form of those that were shown earlier.
 * @param {Bytes[]} all
 */
export function automaticForm(before, all) {
  const present = all.filter((data) => data !== null);
  if (before === "text" && !present.some(isBinary)) return "text";

  const type = before === "text" ? integerType(present[0] ?? null) : before;
  return type && present.every((data) => integerType(data) === type) ? type : "hex";
}

/**
 * A key, a header or a value. A text that is no JSON is shown as it is.
 * @param {NonNullable<Bytes>} data
 * @param {string | null} form "text", "json", "hex", or the `integerType` of the data
 */
export function content(data, form) {
  if (form === "hex") return hex(bytesOf(data));
  if (form === "int32") return String(new DataView(bytesOf(data).buffer).getInt32(0));
  if (form === "int64") return String(new DataView(bytesOf(data).buffer).getBigInt64(0));
  const whole = typeof data === "string" ? data : new TextDecoder().decode(bytesOf(data));
  const text = whole.slice(0, SHOWN_MAX);
  return (form === "json" && isJson(whole) ? indented(text) : text) + rest(whole.length, "character");
}

/** @param {Uint8Array} data */
function hex(data) {
  const digits = [...data.subarray(0, SHOWN_MAX)].map((byte) => byte.toString(16).padStart(2, "0"));
  return digits.join(" ") + rest(data.length, "byte");
}

/** @param {number} length @param {string} unit */
function rest(length, unit) {
  return length > SHOWN_MAX ? `\n… and ${count(length - SHOWN_MAX, `more ${unit}`)}; ketcd topic consume prints all` : "";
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

/** Changes only white space: JSON.stringify would round large numbers and reorder keys. @param {string} json */
function indented(json) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return json.replace(/"(?:[^"\\]|\\.)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    else if (token === "}" || token === "]") depth -= 1;
    if (token === "{" || token === "[" || token === ",") return token + line();
    if (token === "}" || token === "]") return line() + token;
    return token === ":" ? ": " : token.trim();
  });
}
