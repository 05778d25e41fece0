// Turns figures into text. All functions take null for what is not known.

export const UNKNOWN = "–";

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const precise = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** A count or a rate: three digits, or all digits of a larger number. */
export function number(value) {
  if (value === null || value === undefined) return UNKNOWN;
  return Math.abs(value) >= 100 ? whole.format(value) : precise.format(value);
}

/** A count with its noun: "1 key", "5,009 keys". */
export function counted(count, noun) {
  return `${whole.format(count)} ${noun}${count === 1 ? "" : "s"}`;
}

export function bytes(value) {
  if (value === null || value === undefined) return UNKNOWN;
  let unit = 0;
  while (value >= 1000 && unit < 5) {
    value /= 1024;
    unit += 1;
  }
  return `${precise.format(value)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][unit]}`;
}

/** A latency. */
export function seconds(value) {
  if (value === null || value === undefined) return UNKNOWN;
  if (value < 1e-6) return "< 1 µs";
  if (value < 1e-3) return `${precise.format(value * 1e6)} µs`;
  if (value < 1) return `${precise.format(value * 1e3)} ms`;
  return `${precise.format(value)} s`;
}

/** A time span in its largest unit, as on the command line. */
export function span(value) {
  if (value === null || value === undefined) return UNKNOWN;
  for (const [unit, size] of [["days", 86400], ["h", 3600], ["min", 60]]) {
    if (value >= 2 * size) return `${whole.format(value / size)} ${unit}`;
  }
  return `${whole.format(value)} s`;
}

export function percent(value) {
  return value === null || value === undefined ? UNKNOWN : `${precise.format(100 * value)} %`;
}

export function clock(ms) {
  return new Date(ms).toLocaleTimeString("en-GB");
}

/** A key as the node sends it, in base64 as the node takes it. */
export function keyBase64(key) {
  if (typeof key !== "string") return key.b64;
  return btoa(String.fromCharCode(...new TextEncoder().encode(key)));
}

/** The key of this base64, as the node sends it; of an address typed by hand, the text itself. */
export function keyFrom(base64) {
  let raw;
  try {
    raw = Uint8Array.from(atob(base64), (each) => each.charCodeAt(0));
  } catch {
    return base64;
  }
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(raw);
  } catch {
    return { b64: base64 };
  }
}

export const FIRST_ORDERED = 16;
export const DATABASES = 32;

/** The name of a database, with the number that its clients select. */
export function databaseText(database) {
  return database < FIRST_ORDERED ? `${database}` : `ordered ${database - FIRST_ORDERED}`;
}

/** Turns a name such as "ordered 0:celery" into the one that nodes use. */
export function storedName(text) {
  return text.replace(/^ordered (1[0-5]|\d):/, (_, selected) => `redis-db${FIRST_ORDERED + Number(selected)}:`);
}

const LIKE_ESCAPE = /\\(?=x[\da-f]{2}|u[\da-f{])/g;

/** A key as the node sends it: text, or bytes in base64. */
export function keyText(key) {
  if (typeof key === "string") return visible(key.replace(LIKE_ESCAPE, escaped), /[\n\t]|^ | $/g);
  const raw = atob(key.b64);
  return Array.from(raw, (each) => {
    const code = each.charCodeAt(0);
    return code >= 0x20 && code < 0x7f && each !== "\\" ? each : `\\x${code.toString(16).padStart(2, "0")}`;
  }).join("");
}

const ESCAPE = /(\\x[\da-f]{2}|\\u[\da-f]{4}|\\u\{(?:10|[\da-f])?[\da-f]{1,4}\})/;

/** The bytes of a key that is written as `keyText` shows it, one per character. */
export function keyBytes(text) {
  return text.split(ESCAPE).map((part, at) => {
    const plain = at % 2 ? String.fromCodePoint(Number.parseInt(part.replace(/[^\da-f]/g, ""), 16)) : part;
    return at % 2 && part[1] === "x" ? plain : atob(keyBase64(plain));
  }).join("");
}

// The group matches what readers need intact: emoji, and joiners within Arabic and Indic words.
const HIDDEN = /(\p{RGI_Emoji}|(?<=[\u0600-\u0dff])[\u200c\u200d](?=[\u0600-\u0dff]))|(?![ \n\t])[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gv;

/** Writes characters as escapes that are invisible, or change the direction of the text around them. */
export function visible(text, also = /(?!)/g) {
  return text.replace(HIDDEN, (found, intact) => intact ?? escaped(found)).replace(also, escaped);
}

/** Only ASCII is written as \x, which in a binary key stands for one byte. */
function escaped(character) {
  const code = character.codePointAt(0).toString(16);
  if (code.length > 4) return `\\u{${code}}`;
  return character > "\x7f" ? `\\u${code.padStart(4, "0")}` : `\\x${code.padStart(2, "0")}`;
}
