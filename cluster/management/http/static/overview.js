// The first page: what is wrong and what to do, the members, their actors, the newest events, the last ten minutes.

import { ActorDiagram } from "./actors.js";
import { Charts } from "./chart.js";
import { compare, element, fill, meter, Table } from "./dom.js";
import { Findings } from "./findings.js";
import { bytes, clock, counted, keyBase64, number, percent, seconds, span, UNKNOWN } from "./format.js";
import { keyLink, Part } from "./requests.js";

const FULL = 0.9;
const CONTAINER_FULL = 0.8;
const EVENTS_SHOWN = 5;

export class OverviewPage {
  constructor() {
    this.findings = new Findings();
    this.actors = new ActorDiagram();
    this.change = element("section", { class: "change card", hidden: true, "aria-label": "Ring change" });
    this.members = new Table("Members", COLUMNS);
    this.queues = new Part("Queues", "/dist/queues", QUEUE_COLUMNS, longest, "No ordered database has a queue.");
    this.queues.root.hidden = true;
    this.charts = new Charts();
    this.events = new Events();
    this.root = element(
      "div",
      { class: "overview" },
      this.findings.root,
      element("section", { class: "card members" }, this.members.root),
      this.change,
      this.actors.root,
      this.queues.root,
      this.events.root,
      this.charts.root,
    );
  }

  update(body) {
    this.findings.update(body.findings);
    this.actors.update(body);
    this.change.hidden = !body.ring.change && !body.last_change;
    fill(this.change, changeState(body.ring.change, body.last_change));
    const rows = body.nodes.map((each) => ({ ...each, key_share: keyShare(each, body.nodes) }));
    const isInTrouble = ({ health }) => health.level !== "well" || Boolean(health.disk);
    this.members.update(rows.sort((a, b) => isInTrouble(b) - isInTrouble(a) || compare(a.id, b.id)));
    const limits = body.nodes.filter((each) => !each.error).map((each) => each.memory_max ?? 0);
    this.charts.update(body, limits.every(Boolean) ? limits.reduce((a, b) => a + b, 0) : 0);
    this.events.update(body.events);
    this.showQueues(body);
  }

  /** Leaders report their queues. For one that is away, any other node may. */
  showQueues({ databases, nodes, summary }) {
    const leaders = databases.map(({ leader }) => nodes.find((each) => each.id === leader && !each.error));
    const isReadable = summary.ordered_keys !== null;
    this.queues.root.hidden = isReadable && !databases.length;
    if (!this.queues.root.hidden && !this.queues.loader.isForbidden) this.queues.load(isReadable && leaders.every(Boolean) ? [...new Set(leaders)] : nodes);
  }

  close() {
    this.actors.close();
  }
}

/** The newest events, and a button for the earlier ones. */
class Events {
  constructor() {
    this.newestFirst = [];
    this.showsAll = false;
    this.table = new Table("Events", EVENT_COLUMNS, { key: (row) => row.number, empty: "No events since this node started." });
    this.button = element("button", { type: "button", hidden: true, on: { click: () => this.toggle() } });
    this.root = element("section", { class: "card events" }, this.table.root, this.button);
  }

  update(events) {
    this.newestFirst = [...events].reverse();
    this.draw();
  }

  toggle() {
    this.showsAll = !this.showsAll;
    this.draw();
  }

  draw() {
    const earlier = this.newestFirst.length - EVENTS_SHOWN;
    this.table.update(this.showsAll ? this.newestFirst : this.newestFirst.slice(0, EVENTS_SHOWN));
    this.button.hidden = earlier <= 0;
    fill(this.button, this.showsAll ? "Show only the newest" : `Show ${counted(earlier, "earlier event")}`);
  }
}

/** The share of all keys of which a node has a replica; null without a ring. Each partition has one primary. */
export function keyShare(row, nodes) {
  const partitions = nodes.reduce((sum, each) => sum + each.primaries, 0);
  return partitions ? row.copies / partitions : null;
}

/** The ring change under way, or else the outcome of the last one. */
export function changeState(change, ended) {
  if (change || !ended) return change ? changeProgress(change) : [];
  const { text, cancelled, reason, age_s: age } = ended;
  return [
    element("h2", { class: cancelled ? "state warn" : null }, `Ring change ${cancelled ? "cancelled" : "finished"}: ${text}`),
    element("p", {}, `It ended ${age ? `${span(age)} ago` : "just now"}${reason && `, because ${reason}`}. ${cancelled ? "All keys have kept their owners." : ""}`),
  ];
}

function changeProgress(change) {
  const done = change.moves - change.moves_to_go;
  const comparisons = change.to_go - change.moves_to_go;
  const rest = comparisons ? ` ${counted(comparisons, "other replica")} must still be compared.` : "";
  const waits = change.waits_for.length ? ` It is waiting for ${change.waits_for.join(", ")}, which cannot be reached.`
    : change.waits_for_disks?.length ? ` It is waiting for the disk of ${change.waits_for_disks.join(", ")}.`
    : change.waits_for_rows?.length ? ` The ordered databases are being copied to ${change.waits_for_rows.join(", ")}.` : "";
  const bar = element("progress", { max: change.moves || 1, value: done, "aria-label": "Replicas that have moved" });
  return [
    element("h2", {}, `Ring change in progress: ${change.text}`),
    bar,
    element("p", {}, `${number(done)} of ${number(change.moves)} replicas have moved.${rest}${waits}`),
  ];
}

const BUSY = { label: "Busy", means: "Share of the last minute that the node spent running or waiting for a core. At 100 % it is saturated.", number: true, sort: (row) => row.busy, of: busyOf };
const REFUSED = { label: "Refused/s", means: "Requests that had waited too long and were refused as overloaded, averaged over the last minute.", number: true, sort: (row) => row.shed_per_s, of: (row) => element("span", { class: row.shed_per_s ? "state bad" : "" }, number(row.shed_per_s)) };

const COLUMNS = [
  {
    label: "Node",
    sort: (row) => row.id,
    of: (row) => element("a", { href: `#/node/${encodeURIComponent(row.id)}`, title: row.address }, row.id),
  },
  { label: "State", sort: (row) => row.health.text, of: stateMark },
  { label: "Share of keys", means: "The node has a replica of this share of all keys. Each key has several replicas, so the shares add up to more than 100 %.", number: true, sort: (row) => row.copies, of: (row) => meter(row.key_share, 1, percent(row.key_share), `replicas of ${counted(row.copies, "partition")}`) },
  { label: "Cache keys", means: "Keys stored on this node, excluding ordered databases.", number: true, sort: (row) => row.keys, of: (row) => number(row.keys) },
  { label: "Memory", means: "Memory used by records, and the node's limit (--memory-max).", number: true, sort: (row) => row.memory_bytes, of: memoryOf },
  { label: "Disk", means: "Size of the journal in --data-dir. Without one, the node keeps its records in memory only.", number: true, sort: (row) => row.disk?.bytes, of: diskOf },
  { label: "Requests/s", means: "Client requests that the node answered, averaged over the last minute.", number: true, sort: (row) => row.requests_per_s, of: (row) => number(row.requests_per_s) },
  REFUSED,
  { label: "Call p99", means: "The 99th percentile of the whole calls that this node coordinated.", number: true, sort: (row) => row.call_p99_s, of: (row) => seconds(row.call_p99_s) },
  { label: "Replica p99", means: "The 99th percentile of its handling time for direct requests.", number: true, sort: (row) => row.replica_p99_s, of: (row) => seconds(row.replica_p99_s) },
  BUSY,
  { label: "Hints", means: "Writes that other nodes have missed. The node keeps them until they are delivered.", number: true, sort: (row) => row.hints, of: (row) => number(row.hints) },
  { label: "Uptime", number: true, sort: (row) => row.uptime_s, of: (row) => span(row.uptime_s) },
];

/** The figures of a member's load, for its own page. */
export const LOAD = [
  BUSY,
  { label: "CPU cores", of: (row) => row.cpu_cores?.toFixed(2) ?? UNKNOWN },
  { label: "Wait p99", of: (row) => seconds(row.wait_p99_s) },
  REFUSED,
  { label: "Resident memory", of: residentOf },
];

function busyOf({ busy = null }) {
  return busy === null ? UNKNOWN : meter(busy, 1, percent(Math.round(100 * busy) / 100), "share of the time", busy > FULL ? "warn" : "");
}

function residentOf({ resident_bytes: resident, container_bytes: limit }) {
  if (!resident || !limit) return bytes(resident);
  const level = resident > CONTAINER_FULL * limit ? "warn" : "";
  return meter(resident, limit, `${bytes(resident)} of ${bytes(limit)}`, "process memory and container limit", level);
}

export function memoryOf(row) {
  if (!row.memory_max) return bytes(row.memory_bytes);
  const level = row.memory_bytes > FULL * row.memory_max ? "warn" : "";
  const text = `${bytes(row.memory_bytes)} of ${bytes(row.memory_max)}`;
  return meter(row.memory_bytes, row.memory_max, text, "record memory and its limit", level);
}

function diskOf(row) {
  if (row.error) return UNKNOWN;
  if (row.unanswered.includes("journal")) return UNKNOWN;
  if (!row.disk) return element("span", { class: "quiet" }, "none");
  const trouble = row.health.disk;
  return trouble ? element("span", { class: "state bad", title: row.disk.failure }, trouble) : bytes(row.disk.bytes);
}

/** The state of a member as the node judges it, with a coloured dot. */
export function stateMark(row) {
  return element("span", { class: `state dot ${row.health.level}`, title: problemOf(row) }, row.health.text);
}

/** Why a member does not serve requests, unless it was shut down cleanly. */
export function problemOf({ state, error, reason }) {
  return (state !== "left" && (error || reason)) || null;
}

function longest(answers) {
  const rows = answers.flatMap((each) => each.queues.map((row) => ({ ...row, id: `${each.node} ${row.type} ${keyBase64(row.key)}` })));
  return rows.sort((a, b) => b.length - a.length);
}

const QUEUE_COLUMNS = [
  { label: "Queue", means: "A list, sorted set or stream of an ordered database.", wide: true, of: (row) => keyLink(row.key) },
  { label: "Type", of: (row) => row.type },
  { label: "Length", number: true, of: (row) => number(row.length) },
  { label: "Trend", means: "Change in length, averaged over up to a minute.", number: true, of: ({ leader, growth_per_s: rate }) => (!leader ? UNKNOWN : rate ? `${rate > 0 ? "+" : ""}${number(rate)}/s` : "steady") },
  { label: "Waiting workers", means: "Clients waiting in a blocking pop. Busy workers do not count.", number: true, of: (row) => (row.leader ? number(row.waiting) : UNKNOWN) },
  { label: "Leader", means: "The node that executes the database's commands. If there is none, the next command triggers an election.", of: (row) => row.leader ?? "none" },
];

const EVENT_COLUMNS = [
  { label: "Time", of: (row) => clock(row.wall_ms) },
  { label: "Event", wide: true, of: (row) => row.text },
];
