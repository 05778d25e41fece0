// Makes and updates elements. All text goes through textContent: keys and values of users stay text.

import { UNKNOWN } from "./format.js";

const SVG = "http://www.w3.org/2000/svg";

/** Creates an element. `properties` has attributes; `on` has listeners by event. */
export function element(name, { on = {}, ...attributes } = {}, ...children) {
  return filled(document.createElement(name), on, attributes, children);
}

/** The same for SVG. */
export function shape(name, attributes = {}, ...children) {
  return filled(document.createElementNS(SVG, name), {}, attributes, children);
}

function filled(made, on, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === true) made.setAttribute(name, "");
    else if (value !== false && value !== null && value !== undefined) made.setAttribute(name, value);
  }
  for (const [event, listener] of Object.entries(on)) made.addEventListener(event, listener);
  made.append(...children.filter((each) => each !== null && each !== undefined));
  return made;
}

/** Replaces the content of an element. Equal children stay: so a link keeps the focus. */
export function fill(target, content) {
  const nodes = [content].flat().map((each) => (typeof each === "string" ? document.createTextNode(each) : each));
  const before = [...target.childNodes];
  nodes.forEach((node, at) => {
    if (at >= before.length) target.append(node);
    else if (node !== before[at] && !node.isEqualNode(before[at])) before[at].replaceWith(node);
  });
  for (const node of before.slice(nodes.length)) node.remove();
  return target;
}

/** Explains the words of a page to those who open it: `terms` are pairs of a word and its meaning. */
export function explained(title, terms) {
  const list = terms.flatMap(([word, meaning]) => [element("dt", {}, word), element("dd", {}, meaning)]);
  return element("details", { class: "explained" }, element("summary", {}, title), element("dl", {}, ...list));
}

/** A bar that shows a part of a whole, beside its figure. */
export function meter(part, whole, text, label, level = "") {
  const bar = element("span", { class: `bar ${level}`, "aria-hidden": "true" }, element("span"));
  bar.firstChild.style.width = `${whole ? Math.min(100, (100 * part) / whole) : 0}%`;
  return [element("span", { class: "figure", title: label }, text), bar];
}

/**
 * A table whose rows keep their elements when the data changes, so that focus and selection stay.
 *
 * columns: { label, of: (row) => text, node or list of nodes; sort: (row) => value; means: text that
 * explains the label }; `number` aligns figures, `wide` gives a column a line of its own on phones
 */
export class Table {
  constructor(caption, columns, { key = (row) => row.id, sortBy = -1, empty = "Nothing yet." } = {}) {
    this.columns = columns;
    this.key = key;
    this.sortBy = sortBy;
    this.descending = sortBy >= 0 && columns[sortBy].number;
    this.rows = new Map();
    this.data = [];
    this.heads = columns.map((column, at) => this.head(column, at));
    this.body = element("tbody");
    this.empty = element("p", { class: "empty" }, empty);
    const terms = columns.filter((column) => column.means).map((column) => [column.label, column.means]);
    this.table = element(
      "table",
      {},
      element("caption", {}, caption),
      element("thead", {}, element("tr", {}, ...this.heads)),
      this.body,
    );
    this.notes = terms.length ? explained("What the columns mean", terms) : element("div");
    this.root = element("div", {}, element("div", { class: "table" }, this.table), this.empty, this.notes);
    this.mark();
  }

  head(column, at) {
    const className = column.number ? "number" : null;
    if (!column.sort) return element("th", { scope: "col", class: className }, column.label);
    const button = element("button", { type: "button", on: { click: () => this.sort(at) } }, column.label);
    return element("th", { scope: "col", class: className }, button);
  }

  sort(at) {
    this.descending = this.sortBy === at ? !this.descending : Boolean(this.columns[at].number);
    this.sortBy = at;
    this.mark();
    this.update(this.data);
  }

  mark() {
    this.heads.forEach((head, at) => {
      if (at === this.sortBy) head.setAttribute("aria-sort", this.descending ? "descending" : "ascending");
      else head.removeAttribute("aria-sort");
    });
  }

  update(data) {
    this.data = data;
    const { sort } = this.columns[this.sortBy] ?? {};
    const sign = this.descending ? -1 : 1;
    const sorted = sort ? [...data].sort((a, b) => sign * compare(sort(a), sort(b))) : data;
    const before = this.rows;
    this.rows = new Map();
    sorted.forEach((row, at) => {
      const key = this.key(row);
      const found = before.get(key) ?? this.columns.map((column, index) => this.cell(column, index));
      before.delete(key);
      this.rows.set(key, found);
      this.columns.forEach((column, index) => {
        fill(found[index], column.of(row));
        found[index].classList.toggle("unknown", found[index].textContent === UNKNOWN);
      });
      const line = found[0].parentElement ?? element("tr", {}, ...found);
      if (this.body.children[at] !== line) this.body.insertBefore(line, this.body.children[at] ?? null);
    });
    for (const cells of before.values()) cells[0].parentElement.remove();
    this.empty.hidden = data.length > 0;
    this.table.tHead.hidden = data.length === 0;
    this.notes.hidden = data.length === 0;
  }

  cell(column, index) {
    const className = column.number ? "number" : column.wide ? "wide" : null;
    const attributes = { class: className, "data-label": column.label };
    return element(index ? "td" : "th", index ? attributes : { ...attributes, scope: "row" });
  }
}

/** Compares values as people sort them: n2 comes before n10. */
export function compare(a, b) {
  if (typeof a === "string" || typeof b === "string") {
    return String(a ?? "").localeCompare(String(b ?? ""), "en", { numeric: true });
  }
  return (a ?? -Infinity) - (b ?? -Infinity) || 0;
}
