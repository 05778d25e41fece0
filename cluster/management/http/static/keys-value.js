// One key: its value as people read it, and the forms that edit it, set its expiry, and delete it.

import { drafts, get, post } from "./api.js";
import { element, fill } from "./dom.js";
import { bytes, counted, databaseText, keyBase64, keyText, number, span, visible } from "./format.js";
import { idOf, secondsLeft, typeLabel } from "./keys-tree.js";
import { confirmed, failedAction, field, staleText } from "./parts.js";

const COLUMNS = { hash: ["Field", "Content"], list: ["Index", "Element"], set: ["Member"], "sorted set": ["Member", "Score"], stream: ["Id", "Fields and values"] };
const UNITS = { seconds: 1, minutes: 60, hours: 3600, days: 86400 };
const FOLDED_CHARS = 200; // a longer member is folded
const DEPTH_MAX = 16; // deeper levels of JSON are not indented further

export class KeyView {
  /** `onRead` is told each reading of a key, whose `summary` is null if it does not exist. */
  constructor(onRead) {
    this.onRead = onRead;
    this.silent = [];
    this.head = element("div", { class: "key-head" });
    this.told = element("div", { role: "status", class: "told" });
    this.news = element("div", { role: "status", class: "told" });
    this.reload = button("Show the current state", () => this.read());
    this.body = element("div", { class: "key-body" });
    this.root = element("section", { "aria-label": "The chosen key" }, this.head, this.told, this.news, this.body);
  }

  show(chosen) {
    Object.assign(this, { chosen, value: null, reading: null, isEditing: false, asked: null, place: {} });
    fill(this.head, chosen ? this.title() : []);
    fill(this.told, chosen ? "Loading …" : "Select a key to see its value.");
    fill(this.news, []);
    this.body.replaceChildren();
    if (!chosen) return;
    const draft = drafts.get(idOf(chosen));
    if (draft) {
      this.value = draft.value;
      this.edit(draft.text);
      fill(this.told, "Your edit is not saved yet.");
    }
    this.read();
  }

  refresh() {
    if (this.chosen && !this.isEditing) this.read();
    else this.check();
  }

  /** Updates the facts, and reports a change. The value stays, because the user may be reading or editing it. */
  check() {
    if (this.chosen && !this.asked && !document.hidden) this.read("", Boolean(this.value));
  }

  title() {
    return element("h2", { class: "key" }, keyText(this.chosen.key) || "(empty)");
  }

  async read(message = "", keepsValue = false) {
    const { chosen } = this;
    const asked = get("/v1/browse/value", { ...named(chosen), ...this.place });
    this.asked = asked;
    const { summary, error } = await asked.then((summary) => ({ summary }), (error) => (error.status === 404 ? { summary: null } : { error }));
    if (asked !== this.asked) return;
    this.asked = null;
    if (error?.status === 403) this.reading = null;
    this.reading = error ? { ...this.reading, failure: error.message } : { summary, readAt: Date.now() };
    this.onRead(chosen, this.reading);
    fill(this.head, [this.title(), ...(this.reading.summary ? [facts(this.reading, chosen.database)] : [])]);
    if (!this.isEditing && (!keepsValue || !this.reading.readAt)) {
      this.value = this.reading.summary;
      fill(this.told, message || (summary === null ? "This key does not exist." : ""));
      this.showValue();
    }
    if (summary) for (const each of this.body.querySelectorAll("time")) fill(each, expiryText((each.dataset.ms - summary.at_ms) / 1000));
    fill(this.news, this.newsOf(error));
  }

  /** Why the value that is shown may not be the current one. */
  newsOf(error) {
    const { summary, readAt } = this.reading;
    if (error) return readAt ? problem(staleText(error, readAt)) : failure(error, "see this value", this.silent);
    if (!this.value || versionOf(summary) === versionOf(this.value)) return [];
    return element("p", { class: "state warn" }, summary ? "There is a newer value. " : "The key no longer exists. ", this.isEditing ? null : this.reload);
  }

  showValue() {
    const { value } = this;
    const focused = this.body.contains(document.activeElement) && document.activeElement;
    this.body.replaceChildren(...(value ? [this.actions(), ...this.pager(), content(value), ...limits(value), links(value, this.chosen, this.isAdmin)] : []));
    const buttons = [...this.body.querySelectorAll("button:enabled")];
    if (focused) (buttons.find((each) => each.textContent === focused.textContent) ?? buttons[0])?.focus();
  }

  /** Pages turn by cursors, because indexes shift while a collection changes. */
  pager() {
    const { rows, start, members, cursor, following } = this.value;
    if (!rows || rows.length === members) {
      this.place = {};
      return [];
    }
    const end = start + rows.length;
    const turn = (place) => Object.assign(this, { place }).read();
    const previous = Object.assign(button("Previous", () => turn({ before: cursor })), { disabled: !start });
    const next = Object.assign(button("Next", () => turn({ cursor: following })), { disabled: !following });
    const from = element("input", { type: "number", min: 0, max: members - 1, required: true, value: start, "aria-label": "First index" });
    const submit = (event) => {
      event.preventDefault();
      turn({ start: from.value });
    };
    return [element("form", { class: "actions pager", on: { submit } }, previous, next, "Index", from, `to ${number(end - 1)}`)];
  }

  actions() {
    if (this.value.is_ordered) return element("p", { class: "quiet" }, "Only Redis clients change the keys of an ordered database.");
    if (!this.value.may_change) return element("p", { class: "quiet" }, "To change this key, you need the scope write.");
    return element(
      "div",
      { class: "actions" },
      this.value.source === null ? null : button("Edit", () => this.edit()),
      button("Set expiry", () => this.expire()),
      button("Delete …", () => this.remove(), "danger"),
    );
  }

  edit(draft) {
    const { value, chosen } = this;
    const { type, source, stamp } = value;
    const input = () => drafts.set(idOf(chosen), { value, text: text.value });
    const text = element("textarea", { spellcheck: "false", autocapitalize: "off", rows: 16, on: { input } });
    text.value = draft ?? (type === "string" ? source : indented(source).map(([each]) => each).join(""));
    const hint = element("p", { class: "quiet" }, "The type and expiry time are preserved.");
    this.ask([field(type === "string" ? "Text" : `The ${type} as JSON`, text), hint], () => ({ stamp, source: text.value }));
  }

  expire() {
    const amount = element("input", { type: "number", min: "0.001", step: "any", required: true });
    const unit = element("select", {}, ...Object.entries(UNITS).map(([name, value]) => element("option", { value }, name)));
    const never = element("input", { type: "checkbox", on: { change: () => (amount.disabled = unit.disabled = never.checked) } });
    const line = element("div", { class: "actions" }, field("Expires in", amount), field("Unit", unit), element("label", {}, never, " never"));
    this.ask([line], () => ({ ttl: never.checked ? null : amount.value * unit.value }));
  }

  /** Shows a form in place of the value; `changeOf` returns what it asks for. */
  ask(fields, changeOf) {
    const save = element("button", { class: "first" }, "Save");
    const submit = async (event) => {
      event.preventDefault();
      save.disabled = true;
      await this.change(changeOf(), "Saved.");
      save.disabled = false;
    };
    const form = element("form", { on: { submit } }, ...fields, element("div", { class: "actions" }, save, button("Cancel", () => this.cancel())));
    this.isEditing = true;
    fill(this.told, "");
    this.reload.remove();
    this.body.replaceChildren(form);
    form.querySelector("textarea, input").focus();
  }

  cancel() {
    drafts.delete(idOf(this.chosen));
    this.isEditing = false;
    this.showValue();
    this.read();
  }

  async remove() {
    const { chosen, value } = this;
    const name = keyText(chosen.key);
    const title = `Delete ${name.length > 60 ? `${name.slice(0, 60)}…` : name}?`;
    if (!(await confirmed({ title, text: "This cannot be undone.", accept: "Delete" })) || chosen !== this.chosen) return;
    if ((await this.change({ delete: true, stamp: value.stamp }, "Deleted.")) !== 412) return;
    await this.read("Not deleted: the key has changed since you opened it.");
    if (chosen !== this.chosen) return;
    const agrees = await confirmed({ title, text: "The key has changed since you opened it.", accept: "Delete it anyway" });
    if (agrees && chosen === this.chosen) await this.change({ delete: true }, "Deleted.");
  }

  /** Asks for a change, and says how it went. Returns the status of a refusal. */
  async change(change, done) {
    const { chosen } = this;
    try {
      await post("/v1/browse/change", { ...named(chosen), ...change });
    } catch (error) {
      if (chosen !== this.chosen) return null;
      fill(this.told, refusal(error, this.silent));
      this.told.scrollIntoView({ block: "nearest" });
      return error.status;
    }
    drafts.delete(idOf(chosen));
    if (chosen !== this.chosen) return null;
    this.isEditing = false;
    await this.read(done);
    return null;
  }
}

function named({ database, key }) {
  return { database, key_b64: keyBase64(key) };
}

function button(label, click, className = null) {
  return element("button", { type: "button", class: className, on: { click } }, label);
}

/** Why the user cannot do `what` now, as elements; `silent` has the owners that do not answer. */
export function failure(error, what, silent) {
  if (error.status === 403) return [problem(`You may not ${what}: ${error.message}`)];
  if (error.status !== 503 && error.status !== 504) return [problem(`You cannot ${what}: ${error.message}`)];
  const message = problem(`You cannot ${what} now, because too few replicas answer.`);
  message.append(element("span", { class: "silent-owners" }));
  nameSilentOwners(message, silent);
  return [message, details(error)];
}

/** Updates the failures shown in `root`, because the overview can be older than a failure. */
export function nameSilentOwners(root, silent) {
  if (!silent.length) return;
  const text = ` No answer from ${silent.join(", ")}.`;
  for (const each of root.querySelectorAll(".silent-owners")) {
    if (each.textContent !== text) fill(each, text); // screen readers announce every change
  }
}

function refusal(error, silent) {
  if (error.status === 412) return [problem("Nothing was changed: the key has changed since you opened it. Cancel to see its new value.")];
  if (error.status === 404) return [problem("Nothing was changed: the key no longer exists.")];
  if (error.status === 400) return [problem(`Nothing was changed: ${error.message}`)];
  return error.mayHaveEffect ? [failedAction(error)] : failure(error, "change this key", silent);
}

function problem(text) {
  return element("p", { class: "warning" }, text);
}

function details(error) {
  return element("details", {}, element("summary", {}, "Details"), error.message);
}

/** Keys of ordered databases have no stamp, so their content stands for it. */
function versionOf(value) {
  return value && (value.stamp ?? JSON.stringify([value.members, value.rows, value.text, value.b64]));
}

function when(ms) {
  return new Date(ms).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });
}

function expiryText(leftS) {
  return leftS > 0 ? `expires in ${span(leftS)}` : "expired";
}

function hasFieldExpiries({ type, rows }) {
  return type === "hash" && rows[0]?.length > COLUMNS.hash.length;
}

function facts(reading, database) {
  const { type, bytes: size, is_estimate: isEstimate, members, written_ms: written } = reading.summary;
  const ttl = secondsLeft(reading);
  const texts = [
    ...(members === null ? [] : [counted(members, "member")]),
    isEstimate ? `≈ ${bytes(size)} with its key, judging by a sample` : `${bytes(size)} with its key`,
    ttl !== null ? `${expiryText(ttl)}, at ${when(Date.now() + 1000 * ttl)}` : hasFieldExpiries(reading.summary) ? "some fields expire" : "never expires",
    ...(written ? [`written ${when(written)}`] : []),
    ...(database ? [`database ${databaseText(database)}`] : []),
  ];
  return element("p", { class: "key-facts" }, typeLabel(type), ...texts.map((each) => element("span", {}, each)));
}

function links({ stored_key: storedKey }, { key, database }, isAdmin) {
  const encoded = (name) => encodeURIComponent(keyBase64(name));
  return element(
    "p",
    { class: "links" },
    element("a", { href: `#/ring/${encoded(key)}/${database}` }, "Show its owners on the ring"),
    storedKey && isAdmin ? element("a", { href: `#/request//${encoded(storedKey)}` }, "Follow a read of this key through all nodes") : null,
  );
}

function content(value) {
  const region = { tabindex: "0", role: "region", "aria-label": "Value" };
  if (value.rows) return element("div", { ...region, class: "collection" }, table(value));
  if (value.b64 !== undefined) return element("pre", { ...region, class: "hex" }, ...hexLines(atob(value.b64)));
  const shown = element("pre", region);
  if (value.is_structured) {
    for (const [text, kind] of indented(value.text)) shown.append(kind ? element("span", { class: kind }, visible(text)) : visible(text));
  } else {
    shown.append(visible(value.text));
  }
  return shown;
}

/** What this page cannot do with a value. */
function limits({ rows, members, is_cut: isCut, source, may_change: mayChange, is_ordered: isOrdered }) {
  const note = (...parts) => element("p", { class: "quiet" }, ...parts);
  const readers = isOrdered ? ["Redis clients"] : ["Clients and ", element("code", {}, "hypercache get")];
  const cut = note("This is only a part of the value. ", ...readers, " read all of it.");
  const fixed = note("It cannot be edited here: ", isCut || rows?.length < members ? "it is too large." : "a text field cannot hold it exactly.");
  return [isCut && cut, mayChange && source === null && fixed].filter(Boolean);
}

function table(value) {
  const { type, rows } = value;
  const pairs = (words) => element("dl", {}, ...words.map((each, at) => element(at % 2 ? "dd" : "dt", {}, member(each))));
  const expiry = (ms) => (ms ? element("time", { "data-ms": ms, title: when(ms) }, expiryText((ms - value.at_ms) / 1000)) : "never");
  const cells = (row) => (type === "stream" ? [row[0], pairs(row.slice(1))] : row.map((each, at) => (at < COLUMNS[type].length ? member(each) : expiry(Number(each)))));
  const labels = hasFieldExpiries(value) ? [...COLUMNS.hash, "Expiry"] : COLUMNS[type];
  const head = element("tr", {}, ...labels.map((each) => element("th", { scope: "col" }, each)));
  const lines = rows.map((row) => element("tr", {}, ...cells(row).map((cell) => element("td", { class: "key" }, cell))));
  return element("table", { "data-type": type }, element("thead", {}, head), element("tbody", {}, ...lines));
}

function member(cell) {
  const text = typeof cell === "string" ? visible(cell) : keyText(cell);
  if (text.length <= FOLDED_CHARS) return text;
  return element("details", { class: "member" }, element("summary", {}, element("span", {}, `${text.slice(0, FOLDED_CHARS)}…`)), text);
}

/** Bytes in hexadecimal and as ASCII, in groups of eight that fill the lines. */
function hexLines(raw) {
  return raw.match(/[^]{1,8}/g).map((group) => {
    const digits = Array.from(group, (each) => each.charCodeAt(0).toString(16).padStart(2, "0")).join(" ");
    return element("span", {}, `${digits.padEnd(23)}  `, element("span", { class: "quiet" }, group.replace(/[^ -~]/g, ".")));
  });
}

const TOKEN = /b?"(?:[^"\\]|\\.)*"?|b?'(?:[^'\\]|\\.)*'?|\[\s*\]|\{\s*\}|[[\]{},:]|[^\s[\]{},:"']+/gs;

/**
 * Indents JSON, or a value as Python writes it. Returns pairs of a text and its kind.
 *
 * It only moves white space: parsing would round large numbers, and reorder names.
 */
function indented(text) {
  const tokens = text.match(TOKEN) ?? [];
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.max(0, Math.min(depth, DEPTH_MAX)))}`;
  return tokens.map((token, at) => {
    if (token === "[" || token === "{") depth += 1;
    if (token === "]" || token === "}") depth -= 1;
    if (["[", "{", ","].includes(token)) return [token + line()];
    if (["]", "}"].includes(token)) return [line() + token];
    if (token === ":") return [": "];
    if (tokens[at + 1] === ":") return [token, "json-name"];
    return [token, /^b?["']/.test(token) ? "json-text" : null];
  });
}
