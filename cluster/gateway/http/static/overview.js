// The first page: what is wrong and what to do, the last ten minutes, the members.

import { Chart } from "./chart.js";
import { compare, element, explained, fill, meter, Table } from "./dom.js";
import { bytes, clock, number, percent, seconds, span, UNKNOWN } from "./format.js";

const FULL = 0.9;

export class OverviewPage {
  constructor() {
    this.title = element("h2", { id: "findings-title" });
    this.trouble = element("ul", { class: "findings" });
    this.count = element("summary");
    this.well = element("ul", { class: "checks" });
    this.checks = element("details", {}, this.count, this.well);
    this.change = element("section", { class: "change", hidden: true, "aria-label": "Ring change" });
    this.charts = [
      new Chart("Requests a second", [{ label: "answered", of: (each) => each.requests_per_s }, { label: "failed", of: (each) => each.failures_per_s, class: "bad", quietAt: 0 }], { format: number }),
      new Chart("Time at the nodes", [{ label: "p50", of: (each) => each.p50_s }, { label: "p99", of: (each) => each.p99_s, class: "second" }], { format: seconds, logarithmic: true }),
      new Chart("Hit ratio", [{ label: "hits", of: (each) => each.hit_ratio }], { format: percent, top: 1 }),
      new Chart("Memory", [{ label: "used", of: (each) => each.memory_bytes }], { format: bytes, limit: () => this.limit, base: 2 }),
      new Chart("Evicted a second", [{ label: "evicted", of: (each) => each.evicted_per_s }], { format: number }),
      new Chart("Missed writes", [{ label: "waiting as hints", of: (each) => each.hints }, { label: "repaired a second", of: (each) => each.repaired_per_s, class: "second" }], { format: number }),
    ];
    this.members = new Table("Members", COLUMNS);
    this.events = new Table("Events", EVENT_COLUMNS, { key: (row) => row.number, empty: "Nothing has happened since this node started." });
    this.root = element(
      "div",
      { class: "overview" },
      element("section", { "aria-labelledby": "findings-title" }, this.title, this.trouble, this.checks),
      this.change,
      element(
        "section",
        { "aria-label": "The last ten minutes" },
        element("div", { class: "charts" }, ...this.charts.map((each) => each.root)),
        explained("What the curves mean", CURVES),
      ),
      element("section", {}, this.members.root),
      element("section", {}, this.events.root),
    );
  }

  update(body) {
    this.showFindings(body.findings);
    this.showChange(body.ring.change);
    const limits = body.nodes.filter((each) => !each.error).map((each) => each.memory_max ?? 0);
    this.limit = limits.every(Boolean) ? limits.reduce((a, b) => a + b, 0) : 0;
    for (const chart of this.charts) chart.update(body.history, body.at_ms);
    const copies = body.nodes.reduce((sum, each) => sum + each.copies, 0);
    const rows = body.nodes.map((each) => ({ ...each, of_copies: copies }));
    this.members.update(rows.sort((a, b) => Boolean(stateOf(b)[1]) - Boolean(stateOf(a)[1]) || compare(a.id, b.id)));
    this.events.update([...body.events].reverse());
  }

  showFindings(findings) {
    const trouble = findings.filter((each) => each.word !== "ok");
    const well = findings.filter((each) => each.word === "ok");
    const list = trouble.map((each) =>
      element(
        "li",
        { class: each.word === "WRONG" ? "wrong" : "look" },
        element("h3", {}, element("span", { class: "word" }, each.word === "WRONG" ? "Wrong" : "Look"), ` ${each.check}`),
        element("p", {}, each.seen),
        each.advice ? element("p", { class: "advice" }, ...unbroken(each.advice)) : null,
      ),
    );
    const rows = well.map((each) => element("li", {}, element("span", {}, each.check), element("span", {}, each.seen)));
    fill(this.title, trouble.length ? "What to do" : "All is well");
    this.title.classList.toggle("well", !trouble.length);
    fill(this.trouble, list);
    fill(this.count, `${well.length} checks are well`);
    fill(this.well, rows);
  }

  showChange(change) {
    this.change.hidden = !change;
    if (!change) return;
    fill(this.change, changeProgress(change));
  }
}

/** A text whose options, such as --node-id, stay on one line. */
function unbroken(text) {
  return text.split(/(--[\w-]+)/).map((part, at) => (at % 2 ? element("span", { class: "option" }, part) : part));
}

/** A ring change as it moves. */
export function changeProgress(change) {
  const done = change.partitions - change.to_go;
  const waits = change.waits_for.length ? ` It waits for ${change.waits_for.join(", ")}, which cannot be reached.`
    : change.waits_for_disks?.length ? ` It waits for the disk of ${change.waits_for_disks.join(", ")}.` : "";
  const bar = element("progress", { max: change.partitions || 1, value: done, "aria-label": "Copies that are complete" });
  return [
    element("h2", {}, `The ring changes: ${change.text}`),
    bar,
    element("p", {}, `${number(done)} of ${number(change.partitions)} copies are complete.${waits}`),
  ];
}

const CURVES = [
  ["Requests a second", "What clients asked of all nodes together, and how much of it failed."],
  ["Time at the nodes", "From reading a request to answering it, without the network to the client. Half of the requests were faster than p50, and 99 of 100 were faster than p99."],
  ["Hit ratio", "How many of the keys that clients read had a value."],
  ["Memory", "What the records take at all nodes together. The dashed line is the limit."],
  ["Evicted a second", "Records that were dropped because the memory was full."],
  ["Missed writes", "A node that was away or slow has missed writes. The others keep them for it as hints, and repair what is still missing later."],
];

const STATES = { alive: "", unreachable: "bad", suspect: "warn", dead: "bad", left: "quiet" };

const COLUMNS = [
  {
    label: "Node",
    sort: (row) => row.id,
    of: (row) => element("a", { href: `#/node/${encodeURIComponent(row.id)}`, title: row.address }, row.id),
  },
  { label: "State", sort: (row) => stateOf(row)[0], of: (row) => element("span", { class: `state ${stateOf(row)[1]}`, title: row.reason || row.error || "" }, stateOf(row)[0]) },
  { label: "Share of the copies", means: "Each key has copies on several nodes. This part of all copies is on the node.", number: true, sort: (row) => row.copies, of: (row) => meter(row.copies, row.of_copies, row.of_copies ? percent(row.copies / row.of_copies) : UNKNOWN, `${row.copies} copies`) },
  { label: "Keys", means: "Keys of which the node has a copy.", number: true, sort: (row) => row.keys, of: (row) => number(row.keys) },
  { label: "Memory", means: "What the records take, and the limit from which on the node drops the least used ones.", number: true, sort: (row) => row.memory_bytes, of: memoryOf },
  { label: "Requests/s", means: "Requests of clients that the node has answered, a second, in the last minute.", number: true, sort: (row) => row.requests_per_s, of: (row) => number(row.requests_per_s) },
  { label: "p99", means: "99 of 100 of these requests were answered faster.", number: true, sort: (row) => row.p99_s, of: (row) => seconds(row.p99_s) },
  { label: "Hints", means: "Writes that other nodes have missed. The node keeps them until the others have them.", number: true, sort: (row) => row.hints, of: (row) => number(row.hints) },
  { label: "Uptime", number: true, sort: (row) => row.uptime_s, of: (row) => span(row.uptime_s) },
];

function memoryOf(row) {
  if (!row.memory_max) return bytes(row.memory_bytes);
  const level = row.memory_bytes > FULL * row.memory_max ? "warn" : "";
  const text = `${bytes(row.memory_bytes)} of ${bytes(row.memory_max)}`;
  return meter(row.memory_bytes, row.memory_max, text, "memory of the records, and its limit", level);
}

/** The state of a member in words, and its class. */
export function stateOf(row) {
  if (row.state !== "alive") return [row.state, STATES[row.state] ?? "warn"];
  if (row.error) return ["silent", "bad"];
  if (row.ending) return ["stopping", "warn"];
  if (row.warming) return [`recovers ${number(row.warming)} copies`, "warn"];
  if (!row.ready) return ["not ready", "bad"];
  return [row.role === "owner" ? "ready" : "ready, owns nothing", ""];
}

const EVENT_COLUMNS = [
  { label: "Time", of: (row) => clock(row.wall_ms) },
  { label: "Event", wide: true, of: (row) => row.text },
];
