// Keys as a sorted tree of their prefixes. Type, size and expiry are read only for rows on the screen.

import { post } from "./api.js";
import { element, fill } from "./dom.js";
import { bytes, counted, databaseText, keyBase64, keyText, number, span } from "./format.js";

const SEPARATOR = ":";
const ROWS = 200; // of a folder, until the user asks for more
const OPEN_KEYS_MAX = 20; // with so few keys, all folders are open
const DESCRIBED_MAX = 100;
const INDENT_MAX = 8;
const PREFIX_CHARS_MAX = 16; // a key does not repeat a longer prefix of its folder

/** Sorts so that user:2 comes before user:10. A collator would take several times as long. */
function sorted(items, textOf) {
  const withLength = (digits) => `0${String.fromCharCode(digits.length)}${digits}`;
  for (const each of items) each.order ??= textOf(each).replace(/\d+/g, withLength);
  return items.sort((a, b) => (a.order < b.order ? -1 : 1));
}

function idOf({ database, key }) {
  return `${database} ${keyBase64(key)}`;
}

/** The keys that share a prefix. */
class Folder {
  constructor(database, prefix, entries) {
    this.database = database;
    this.prefix = prefix;
    this.entries = entries;
    this.id = `folder ${database} ${prefix}`;
  }

  /** The folders and then the keys in this one, sorted. A folder has at least two keys. */
  children() {
    if (this.groupedAt === this.entries.length) return this.grouped;
    const groups = new Map();
    const keys = [];
    for (const entry of this.entries) {
      const prefix = nextPrefix(entry.text, this.prefix);
      if (!prefix) keys.push(entry);
      else if (groups.has(prefix)) groups.get(prefix).push(entry);
      else groups.set(prefix, [entry]);
    }
    const folders = [];
    for (const [prefix, entries] of groups) {
      if (entries.length === 1) keys.push(entries[0]);
      else folders.push(new Folder(this.database, commonPrefix(entries, prefix), entries));
    }
    this.groupedAt = this.entries.length;
    this.grouped = sorted(folders, (each) => each.prefix).concat(sorted(keys, (each) => each.text));
    return this.grouped;
  }
}

/** A text up to the first separator after a prefix; empty if it has none. */
function nextPrefix(text, prefix) {
  return text.slice(0, text.indexOf(SEPARATOR, prefix.length) + 1);
}

function commonPrefix(entries, known) {
  for (let prefix = known; ; ) {
    const longer = nextPrefix(entries[0].text, prefix);
    if (!longer || !entries.every((each) => each.text.startsWith(longer))) return prefix;
    prefix = longer;
  }
}

export class KeyTree {
  /** `addressOf` returns the address of the page that shows a key. */
  constructor(addressOf) {
    this.addressOf = addressOf;
    this.list = element("ul");
    const labels = ["Key", "Type", "Size", "Expires in"].map((each) => element("span", {}, each));
    this.root = element("div", { class: "tree", hidden: true }, element("div", { class: "row labels", "aria-hidden": "true" }, ...labels), this.list);
    this.opened = new Map();
    this.limits = new Map();
    this.rows = new Map();
    this.entryOf = new WeakMap();
    this.seen = new Set();
    this.watcher = new IntersectionObserver((changes) => this.notice(changes), { root: this.root, rootMargin: "200px" });
    this.clear();
  }

  clear() {
    this.databases = new Map();
    this.draw();
  }

  add(database, keys) {
    if (!this.databases.has(database)) this.databases.set(database, new Folder(database, "", []));
    const { entries } = this.databases.get(database);
    for (const key of keys) entries.push({ database, key, text: keyText(key) });
  }

  /** Marks the key that is shown, and opens the folders around it. */
  choose(chosen) {
    const last = this.rows.get(idOf(chosen ?? this.chosen ?? { key: "" }));
    this.chosen = chosen && { ...chosen, text: keyText(chosen.key) };
    this.draw();
    if (last?.isConnected && this.root.offsetParent) reveal(last, this.root);
  }

  /** Takes what is known of a key from elsewhere; null if it is gone. */
  learn(chosen, summary) {
    const row = this.rows.get(idOf(chosen));
    if (row) this.note(this.entryOf.get(row), summary);
    this.tick();
  }

  draw() {
    const roots = [...this.databases.values()].sort((a, b) => a.database - b.database);
    this.hasFew = roots.reduce((sum, each) => sum + each.entries.length, 0) <= OPEN_KEYS_MAX;
    this.before = this.rows;
    this.rows = new Map();
    if (roots.length === 1 && !roots[0].database) this.drawChildren(roots[0], 0);
    else roots.forEach((each, at) => this.drawFolder(each, `Database ${databaseText(each.database)}`, 0, !at));
    for (const [id, row] of this.before) {
      if (this.rows.get(id) === row) continue;
      this.watcher.unobserve(row);
      this.seen.delete(row);
      row.remove();
    }
    let next = this.list.firstChild;
    for (const row of this.rows.values()) {
      if (row === next) next = row.nextSibling;
      else this.list.insertBefore(row, next);
    }
    this.root.hidden = !roots.length;
  }

  drawChildren(folder, depth) {
    const children = folder.children();
    const limit = this.limits.get(folder.id) ?? ROWS;
    for (const each of children.slice(0, limit)) {
      if (each instanceof Folder) this.drawFolder(each, each.prefix.slice(folder.prefix.length), depth, children.length === 1);
      else this.drawKey(each, folder.prefix, depth);
    }
    if (children.length <= limit) return;
    const click = () => {
      this.limits.set(folder.id, (this.limits.get(folder.id) ?? ROWS) + ROWS);
      this.draw();
    };
    const row = this.row(`more ${folder.id}`, depth, () => element("button", { type: "button", class: "row more", on: { click } }));
    fill(row.firstChild, element("span", { class: "name" }, `Show ${Math.min(ROWS, children.length - limit)} more of ${number(children.length - limit)}`));
  }

  drawFolder(folder, label, depth, opensAtFirst) {
    const { id, database, prefix, entries } = folder;
    if (this.chosen?.database === database && this.chosen.text.startsWith(prefix) && !this.opened.has(id)) this.opened.set(id, true);
    const isOpen = this.opened.get(id) ?? (opensAtFirst || this.hasFew);
    const click = (event) => {
      this.opened.set(id, event.currentTarget.ariaExpanded !== "true");
      this.draw();
    };
    const button = this.row(id, depth, () => element("button", { type: "button", class: "row folder", on: { click } })).firstChild;
    button.ariaExpanded = isOpen;
    fill(button, [element("span", { class: prefix ? "name key" : "name" }, label), element("span", {}, counted(entries.length, "key"))]);
    if (isOpen) this.drawChildren(folder, depth + 1);
  }

  drawKey(entry, prefix, depth) {
    const id = idOf(entry);
    const row = this.row(id, depth, () => element("a", { class: "row" }, ...["name key", "", "", ""].map((each) => element("span", { class: each }))));
    if (!this.entryOf.has(row)) this.watcher.observe(row);
    this.entryOf.set(row, entry);
    const link = row.firstChild;
    link.href = this.addressOf(entry);
    link.title = entry.text;
    link.ariaCurrent = this.chosen && idOf(this.chosen) === id ? "true" : null;
    const start = element("span", { class: "quiet" }, prefix.length > PREFIX_CHARS_MAX ? "…" : prefix);
    fill(link.firstChild, [start, entry.text ? entry.text.slice(prefix.length) : "(empty)"]);
  }

  /** The row with this id. One that is there stays, and so keeps the focus. */
  row(id, depth, make) {
    const row = this.before.get(id) ?? element("li", {}, make());
    row.style.setProperty("--depth", Math.min(depth, INDENT_MAX));
    this.rows.set(id, row);
    return row;
  }

  notice(changes) {
    for (const { target, isIntersecting } of changes) {
      if (isIntersecting && target.isConnected) this.seen.add(target);
      else this.seen.delete(target);
    }
    this.tick();
  }

  /** Brings the rows on the screen up to date, and asks about the keys of which nothing is known. */
  tick() {
    const unknown = [];
    for (const row of this.seen) {
      const entry = this.entryOf.get(row);
      if (entry.summary === undefined) unknown.push(entry);
      else showSummary(row.firstChild, entry);
    }
    if (unknown.length && !this.isAsking) this.describe(unknown);
  }

  async describe(unknown) {
    const { database } = unknown[0];
    const entries = unknown.filter((each) => each.database === database).slice(0, DESCRIBED_MAX);
    this.isAsking = true;
    try {
      const { results } = await post("/v1/browse/describe", { database, keys: entries.map((each) => each.key) });
      results.forEach((summary, at) => this.note(entries[at], summary));
    } catch (error) {
      for (const each of entries) this.note(each, { message: error.message });
    }
    this.isAsking = false;
    if (this.root.isConnected) this.tick();
  }

  note(entry, summary) {
    entry.summary = summary;
    entry.readAt = Date.now();
  }
}

function showSummary(link, { summary, readAt }) {
  const [, type, size, expiry] = link.children;
  const isKnown = Boolean(summary?.type);
  link.classList.toggle("gone", summary === null);
  fill(type, isKnown ? typeLabel(summary.type) : element("span", { title: summary?.message }, summary ? "unknown" : "gone"));
  fill(size, isKnown ? bytes(summary.bytes) : "");
  const left = isKnown && summary.ttl !== null ? summary.ttl - (Date.now() - readAt) / 1000 : null;
  fill(expiry, !isKnown ? "" : left === null ? "never" : left > 0 ? span(left) : "expired");
  expiry.className = left === null ? "" : "expires";
}

export function typeLabel(type) {
  return element("span", { class: "type", "data-type": type }, type);
}

/** Scrolls a pane to a row that is outside of it. The page itself stays where it is. */
function reveal(row, pane) {
  const above = row.getBoundingClientRect().top - pane.getBoundingClientRect().top;
  if (above < 0 || above > pane.clientHeight) pane.scrollTop += above - pane.clientHeight / 2;
}
