// What each of a member's six actors knows. The node names the facts, tables and columns.

import { ACTORS } from "./actors.js";
import { get } from "./api.js";
import { element, fill, Table } from "./dom.js";
import { bytes, number, UNKNOWN, visible } from "./format.js";
import { Loader } from "./parts.js";

/** Returns a section for each actor, and a function that refreshes those that are open. */
export function actorStates(member) {
  const sections = Object.entries(ACTORS).map(([name, [title]]) => {
    const content = element("div");
    const tables = new Map(); // kept, so that they keep their scroll positions
    const loader = new Loader(content, async () => fill(content, stateOf(await get("/actors/state", { member, name }), tables)));
    const load = () => root.open && loader.load();
    const root = element("details", { on: { toggle: load } }, element("summary", {}, title), loader.root);
    return { root, load };
  });
  const root = element("section", { class: "card long actor-state" }, element("h2", {}, "Actor state"), ...sections.map((each) => each.root));
  return { root, load: () => Promise.all(sections.map((each) => each.load())) };
}

function stateOf({ unanswered, facts, tables }, shown) {
  if (unanswered) return element("p", { class: "warning" }, unanswered);
  const list = Object.entries(facts).flatMap(([name, value]) => [element("dt", {}, labelOf(name)), element("dd", {}, textOf(name, value))]);
  return [element("dl", {}, ...list), ...Object.entries(tables).map(([name, { total, rows }]) => {
    if (!rows.length) return element("p", { class: "quiet" }, `${labelOf(name)}: none`);
    const columns = Object.keys(rows[0]).map((column) => ({ label: labelOf(column), of: (row) => textOf(column, row[column]) }));
    const table = shown.get(name) ?? new Table("", columns, { key: (row) => row });
    shown.set(name, table);
    table.update(rows);
    fill(table.table.caption, total > rows.length ? `${labelOf(name)}: ${rows.length} of ${number(total)}` : labelOf(name));
    return table.root;
  })];
}

function labelOf(name) {
  return name.replace(/_(s|bytes)$/, "").replaceAll("_", " ").replace(/^./, (first) => first.toUpperCase());
}

function textOf(name, value) {
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value === "number") return name.endsWith("_s") ? `${number(value)} s` : name.endsWith("_bytes") ? bytes(value) : number(value);
  return visible([value ?? ""].flat().join(", ")) || UNKNOWN;
}
