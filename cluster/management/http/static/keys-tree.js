// Keys as a sorted tree of their prefixes. Type, size and expiry are read only for rows on the screen.

import { post } from "./api.js";
import { element, fill } from "./dom.js";
import { bytes, clock, counted, databaseText, keyBase64, keyText, number, span } from "./format.js";

const SEPARATOR = ":";
const ROWS = 200; // of a folder, until the user asks for more
const FLAT_MAX = 1000; // a folder with more rows is divided into ranges
const RANGES_MAX = 50;
const END_CHARS_MAX = 14; // of each end of a range
const SUMMARY_AGE_MS = 10000;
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

export function idOf({ database, key }) {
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

  has({ database, text }) {
    return database === this.database && text.startsWith(this.prefix);
  }

  label(parent) {
    return this.prefix.slice(parent.prefix.length);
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
    this.grouped = [folders, keys].flatMap((rows) => inRanges(this, sorted(rows, nameOf), FLAT_MAX));
    return this.grouped;
  }
}

/** Consecutive rows of a folder that has too many to scroll through. */
class KeyRange extends Folder {
  constructor(folder, rows) {
    super(folder.database, folder.prefix, rows.flatMap((each) => each.entries ?? each));
    this.rows = rows;
    this.id = `range ${this.database} ${rows.length} ${nameOf(rows[0])}`;
  }

  has({ database, text }) {
    return database === this.database && this.entries.some((each) => each.text === text);
  }

  /** Its first and last names, from about where they differ. */
  label() {
    const [first, last] = [this.rows[0], this.rows.at(-1)].map((each) => nameOf(each).slice(this.prefix.length));
    let common = 0;
    while (common < first.length && first[common] === last[common]) common += 1;
    const from = Math.max(first.length, last.length) > END_CHARS_MAX ? Math.max(0, common - END_CHARS_MAX / 2) : 0;
    const cut = (name) => `${from ? "…" : ""}${name.slice(from, from + END_CHARS_MAX)}${name.length > from + END_CHARS_MAX ? "…" : ""}`;
    return `${cut(first)} to ${cut(last)}`;
  }

  children() {
    this.grouped ??= inRanges(this, this.rows, ROWS);
    return this.grouped;
  }
}

function nameOf(row) {
  return row.text ?? row.prefix;
}

function inRanges(folder, rows, rowsMax) {
  if (rows.length <= rowsMax) return rows;
  let size = ROWS;
  while (rows.length > RANGES_MAX * size) size *= 10;
  return Array.from({ length: Math.ceil(rows.length / size) }, (_, at) => new KeyRange(folder, rows.slice(at * size, (at + 1) * size)));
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
    this.forget();
  }

  forget() {
    this.databases = new Map();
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

  /** Takes the reading of the chosen key from its view, so that both show the same. */
  learn(chosen, reading) {
    this.learned = { id: idOf(chosen), reading };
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
    this.tick();
  }

  drawChildren(folder, depth) {
    const children = folder.children();
    const limit = this.limits.get(folder.id) ?? ROWS;
    for (const each of children.slice(0, limit)) {
      if (each instanceof Folder) this.drawFolder(each, each.label(folder), depth, children.length === 1);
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
    const { id, prefix, entries } = folder;
    if (this.chosen && !this.opened.has(id) && folder.has(this.chosen)) this.opened.set(id, true);
    const isOpen = this.opened.get(id) ?? (opensAtFirst || this.hasFew);
    const click = (event) => {
      this.opened.set(id, event.currentTarget.ariaExpanded !== "true");
      this.draw();
    };
    const button = this.row(id, depth, () => element("button", { type: "button", class: "row folder", on: { click } })).firstChild;
    button.ariaExpanded = isOpen;
    fill(button, [element("span", { class: prefix || folder instanceof KeyRange ? "name key" : "name" }, label), element("span", {}, counted(entries.length, "key"))]);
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

  /** Brings the rows on the screen up to date, and asks about the keys that have no recent reading. */
  tick() {
    const unknown = [];
    for (const row of this.seen) {
      const entry = this.entryOf.get(row);
      const isLearned = this.chosen && idOf(entry) === idOf(this.chosen) && this.learned?.id === idOf(entry);
      if (isLearned) entry.reading = this.learned.reading;
      else if (!(entry.askedAt > Date.now() - SUMMARY_AGE_MS)) unknown.push(entry);
      if (entry.reading) showSummary(row.firstChild, entry.reading);
    }
    if (unknown.length && !this.isAsking && !document.hidden) this.describe(unknown);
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

  /** `summary` is null for a key that is gone, and has only a `message` for a failure, which keeps the last reading. */
  note(entry, summary) {
    entry.askedAt = Date.now();
    entry.reading = summary?.message ? { ...entry.reading, failure: summary.message } : { summary, readAt: entry.askedAt };
  }
}

function showSummary(link, reading) {
  const { summary, readAt, failure } = reading;
  const [, type, size, expiry] = link.children;
  link.classList.toggle("gone", summary === null);
  fill(type, summary ? typeLabel(summary.type) : summary === null ? "gone" : "unknown");
  fill(size, !summary ? "" : summary.is_estimate ? counted(summary.members, "item") : bytes(summary.bytes)); // a few members say little about the size
  const left = summary ? secondsLeft(reading) : null;
  fill(expiry, !summary ? "" : left === null ? "never" : left > 0 ? span(left) : "expired");
  expiry.className = left === null ? "" : "expires";
  for (const cell of [type, size, expiry]) {
    cell.classList.toggle("stale", Boolean(failure && readAt));
    cell.title = failure ? `${readAt ? `As of ${clock(readAt)}: ` : ""}${failure}` : "";
  }
}

/** The time until a key expires, given an earlier reading of it; null for never. */
export function secondsLeft({ summary, readAt }) {
  return summary.ttl === null ? null : summary.ttl - (Date.now() - readAt) / 1000;
}

export function typeLabel(type) {
  return element("span", { class: "type", "data-type": type }, type);
}

/** Scrolls a pane to a row that is outside of it. The page itself stays where it is. */
function reveal(row, pane) {
  const above = row.getBoundingClientRect().top - pane.getBoundingClientRect().top;
  if (above < 0 || above > pane.clientHeight) pane.scrollTop += above - pane.clientHeight / 2;
}
