"use strict";
/* Small helpers. Text of the run reaches the page only through text nodes and attributes. */

/* A report that fails silently would be read as a clean one: errors of this page are shown on it. */
window.addEventListener("error", (event) => {
  const box = document.getElementById("errors");
  box.hidden = false;
  box.append(`This page failed: ${event.message} (line ${event.lineno}). `);
});

const data = JSON.parse(document.getElementById("data").textContent);
const SVG = document.querySelector("svg").namespaceURI;

/** Objects out of {fields, rows}. */
function objects(table) {
  return table.rows.map((row) =>
    Object.fromEntries(table.fields.map((field, place) => [field, row[place]])));
}

/** Set attributes and listeners (`onclick`) of an element, and append children or texts. */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes || {})) {
    if (value === undefined || value === null || value === false) continue;
    if (typeof value === "function") element.addEventListener(name.slice(2), value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined));
  return element;
}

/** An HTML element. */
function el(name, attributes, ...children) {
  return fill(document.createElement(name), attributes, children);
}

/** An SVG element. */
function svg(name, attributes, ...children) {
  return fill(document.createElementNS(SVG, name), attributes, children);
}

/** A list of [name, value] as a description list; empty values are left out. */
function facts(pairs) {
  const present = pairs.filter(([, value]) => value !== "" && value !== null && value !== undefined);
  return el("dl", { class: "facts" },
    present.map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value))));
}

/** A table as in the console; `columns` are the heads. Numbers and their heads stand to the right.
   In a narrow window each row becomes a block, whose cells carry their heads. */
function table(columns, rows, caption) {
  const isNumber = (value) => typeof value === "number";
  const cell = (value, place) => {
    if (place === 0) return el("th", { scope: "row" }, value);
    const kind = isNumber(value) ? "number" : value === "" ? "unknown" : null;
    const words = isNumber(value) ? value.toLocaleString("en", { maximumFractionDigits: 2 }) : value;
    return el("td", { class: kind, "data-label": columns[place] }, words);
  };
  const head = columns.map((name, place) => el("th",
    { scope: "col", class: rows.some((row) => isNumber(row[place])) ? "number" : null }, name));
  return el("div", { class: "table" }, el("table", {},
    caption ? el("caption", {}, caption) : null,
    el("thead", {}, el("tr", {}, head)),
    el("tbody", {}, rows.map((row) => el("tr", {}, row.map(cell))))));
}

/** Seconds with as many digits as the span on the screen needs. */
function seconds(value, span_s = 10) {
  const digits = Math.min(6, Math.max(0, 2 - Math.floor(Math.log10(Math.max(span_s, 1e-6)))));
  return `${value.toFixed(digits)} s`;
}

function milliseconds(span_s) {
  return `${(span_s * 1000).toFixed(span_s < 0.001 ? 3 : 1)} ms`;
}

/** n2 before n10; nodes before clients. */
function byName(one, other) {
  const rank = (name) => (/^n\d+$/.test(name) ? 0 : /^c\d+$/.test(name) ? 1 : 2);
  return rank(one) - rank(other) || one.localeCompare(other, "en", { numeric: true });
}

function plural(count, noun) {
  return `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
}

/** "1,000 of 20,000 operations are shown", or nothing if all are. */
function leftOut(name) {
  const whole = data.whole[name];
  const shown = data.shown[name];
  if (whole === shown) return null;
  const few = `${shown.toLocaleString("en")} of ${whole.toLocaleString("en")} ${name}`;
  return el("p", { class: "note" }, `The page holds ${few}; the figures count all.`);
}

/** A command with a button that copies it. */
function command(text) {
  const button = el("button", { type: "button", onclick: () => copy(text, button) }, "copy");
  return el("div", { class: "command" }, el("code", {}, text), button);
}

function copy(text, button) {
  const say = (word) => { button.textContent = word; };
  if (navigator.clipboard) {
    navigator.clipboard.writeText(text).then(() => say("copied"), () => say(copyByHand(text)));
  } else {
    say(copyByHand(text));
  }
}

/** For pages opened as files, where browsers refuse the clipboard interface. */
function copyByHand(text) {
  const area = el("textarea", {});
  area.value = text;
  document.body.append(area);
  area.select();
  const done = document.execCommand("copy");
  area.remove();
  return done ? "copied" : "select it by hand";
}

/** The command that shows one chain in the traces of the nodes. */
function chainCommand(chain) {
  return `${data.head.trace_program} ${data.head.trace_files} --chain ${chain} --tree`;
}

/** What to do about a run without traces; nothing if it has them. */
function tracesMissing() {
  return data.head.has_traces ? null : el("p", { class: "note" },
    "This run kept no trace files; rerun it with traces and replace TRACES with their folder.");
}

/** The method of a call of the application, or the action of a recorded operation. */
function nameOf(operation) {
  return operation.method || operation.action;
}

const isTransaction = (operation) => operation.keys !== null;
const keysOf = (operation) => operation.keys ?? [operation.key];

/** "c1 set v12", the shortest words for an operation. */
function phrase(operation) {
  if (isTransaction(operation)) return operation.value;
  if (operation.key_count > 1) return `${operation.method} of ${plural(operation.key_count, "key")}`;
  if (operation.method) return operation.method; // its value is not recorded
  if (operation.action === "get") {
    if (operation.outcome !== "ok") return "get";
    return operation.value === null ? "get: nothing" : `get: ${operation.value}`;
  }
  return operation.value === null ? operation.action : `${operation.action} ${operation.value}`;
}

/** Operations as a table, with all of their text. */
function operationList(list, caption) {
  const time = (at_s) => (at_s === null ? "never" : seconds(at_s, 0.01));
  const row = (each) => [time(each.invoke_s), time(each.complete_s), each.client, phrase(each),
    keysOf(each).join(", "), each.error || each.outcome, each.chain];
  return table(["From", "Until", "Client", "Operation", "Key", "Outcome", "Chain"], list.map(row), caption);
}

/** All fields of an operation, in words. */
function operationFacts(operation) {
  const end = operation.complete_s === null ? "never" : seconds(operation.complete_s, 0.01);
  const took = operation.complete_s === null ? ""
    : ` (${milliseconds(operation.complete_s - operation.invoke_s)})`;
  return [
    [isTransaction(operation) ? "transaction" : "operation",
      `${Math.abs(operation.number)} of ${operation.client}`],
    ["what", `${phrase(operation)}`],
    ["key", keysOf(operation).join(", ")],
    ["outcome", operation.outcome],
    ["error", operation.error],
    ["level", operation.level],
    ["from", seconds(operation.invoke_s, 0.01)],
    ["until", end + took],
    ["ttl", operation.ttl_s === null ? "" : `${operation.ttl_s} s`],
    ["stamp", operation.stamp],
    ["chain", operation.chain],
    ["batch", operation.batch || ""],
    ["final read", operation.final ? "yes" : ""],
  ];
}
