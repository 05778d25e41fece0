// The keys of the cluster: search, value, remaining life.

import { get, token } from "./api.js";
import { element, fill, Table } from "./dom.js";
import { bytes, keyBase64, keyFrom, keyText, span, visible } from "./format.js";
import { field } from "./parts.js";

const PAGE = 100;
const SHOWN_BYTES = 20000;
const SHOWN_HEX = 4096;

export class KeysPage {
  /** `key` is a key in base64 that is shown first; without it, the page lists any keys. */
  constructor(key = "") {
    this.first = key;
    this.input = element("input", { type: "search", placeholder: "user:", spellcheck: "false", autocomplete: "off" });
    this.told = element("p", { role: "status", class: "quiet" });
    this.rows = [];
    this.table = new Table("Keys", [{ label: "Press a key to see its value", wide: true, of: (row) => row.entry.root }], { key: (row) => row.id, empty: "" });
    this.more = element("button", { type: "button", hidden: true, on: { click: () => this.next() } }, "More keys");
    const form = element(
      "form",
      { class: "search", role: "search", on: { submit: (event) => this.search(event) } },
      field("The beginning of keys, or a pattern such as user:*:name", this.input),
      element("button", { class: "first" }, "Search"),
    );
    this.root = element("div", { class: "keys" }, form, this.told, this.table.root, this.more);
  }

  update() {
    if (this.query) return;
    if (this.first) this.showOne(keyFrom(this.first));
    else this.search();
  }

  close() {
    this.query = null; // a search that still runs ends
  }

  showOne(key) {
    this.query = {};
    this.input.value = typeof key === "string" ? key : "";
    this.add([key]);
    this.table.update(this.rows);
    this.rows[0].entry.toggle();
  }

  search(event) {
    event?.preventDefault();
    const text = this.input.value;
    this.query = /[*?[]/.test(text) ? { match: text } : { prefix: text };
    this.rows = [];
    this.cursor = "";
    this.next();
  }

  add(keys) {
    this.rows.push(...keys.map((key) => ({ id: keyBase64(key), entry: new Entry(key) })));
  }

  async next() {
    const query = this.query;
    const before = this.rows.length;
    this.more.hidden = true;
    fill(this.told, "Searching …");
    try {
      do {
        const page = await get("/v1/cache", { ...query, cursor: this.cursor, limit: PAGE });
        if (query !== this.query) return; // the user searches for something else by now
        this.add(page.keys);
        this.table.update(this.rows);
        this.cursor = page.cursor;
      } while (this.cursor && this.rows.length < before + PAGE); // a node answers early if keys are rare
    } catch (error) {
      if (query === this.query) fill(this.told, error.status === 403 ? `You may not see the keys: ${error.message}` : error.message);
      return;
    }
    this.more.hidden = !this.cursor;
    const count = `${this.rows.length} ${this.rows.length === 1 ? "key" : "keys"}${this.cursor ? " so far" : ""}`;
    fill(this.told, this.rows.length ? count : "No key is like this.");
  }
}

/** One key of the list. Pressing it shows its value below it, or hides it again. */
class Entry {
  constructor(key) {
    this.key = key;
    this.button = element(
      "button",
      { type: "button", class: "link", "aria-expanded": "false", on: { click: () => this.toggle() } },
      element("span", { class: "key" }, keyText(key)),
    );
    this.value = element("div", { class: "value", hidden: true });
    this.root = element("div", {}, this.button, this.value);
  }

  async toggle() {
    const isOpen = this.value.hidden;
    this.value.hidden = !isOpen;
    this.button.setAttribute("aria-expanded", isOpen);
    if (!isOpen) return;
    fill(this.value, element("p", { class: "quiet", role: "status" }, "Loading …"));
    const shown = await read(this.key);
    const follow = element("a", { href: `#/request//${encodeURIComponent(keyBase64(this.key))}` }, "Follow a read of this key through all nodes");
    fill(this.value, [...shown, element("p", {}, follow)]);
  }
}

/** The value of a key as elements. */
async function read(key) {
  const path = typeof key === "string" ? encodeURIComponent(key) : Array.from(atob(key.b64), (each) => `%${each.charCodeAt(0).toString(16).padStart(2, "0")}`).join("");
  const headers = { accept: "application/json" };
  if (token()) headers.authorization = `Bearer ${token()}`;
  const response = await fetch(`/v1/cache/${path}`, { headers, cache: "no-store", credentials: "same-origin" }).catch(() => null);
  if (!response) return [element("p", {}, "This node does not answer.")];
  if (response.status === 404) return [element("p", {}, "This key does not exist.")];
  const body = await response.arrayBuffer();
  if (!response.ok) return [element("p", {}, JSON.parse(new TextDecoder().decode(body)).message)];
  const type = response.headers.get("content-type") ?? "";
  const expires = response.headers.get("x-hypercache-expires");
  const life = expires ? `expires in ${span(Math.max(0, expires - Date.now() / 1000))}` : "never expires";
  const isBinary = type.includes("octet-stream") || type.includes("msgpack");
  const part = body.slice(0, SHOWN_BYTES);
  const text = isBinary ? textOrHex(part) : new TextDecoder().decode(part);
  const rest = body.byteLength > SHOWN_BYTES ? `; the first ${bytes(SHOWN_BYTES)} are shown` : "";
  return [
    element("p", { class: "quiet" }, `${bytes(body.byteLength)}, ${life}${rest}`),
    element("pre", { tabindex: "0", role: "region", "aria-label": "Value" }, visible(text)),
  ];
}

/** Bytes as text if they are readable, else in hexadecimal. */
function textOrHex(buffer) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(buffer, { stream: true }); // it may be cut
    // eslint-disable-next-line no-control-regex
    if (!/[\x00-\x08\x0e-\x1f]/.test(text)) return text;
  } catch {
    // no text
  }
  return Array.from(new Uint8Array(buffer.slice(0, SHOWN_HEX)), (each) => each.toString(16).padStart(2, "0")).join(" ");
}
