// What clients do: the busiest ones, hot keys, slow requests, large keys, from all nodes together.

import { get } from "./api.js";
import { element, fill, Table } from "./dom.js";
import { bytes, clock, databaseText, keyBase64, keyFrom, keyText, number, seconds, UNKNOWN, visible } from "./format.js";
import { Loader } from "./parts.js";

const ROWS = 20;
const AGE_SHOWN_S = 2;
const SLOW_S = 0.01;
const EXPLAINED_MAX = 5; // slow requests whose cause is looked up: for each, all nodes search their traces

export class RequestsPage {
  constructor() {
    this.parts = [
      new Part("Busiest clients", "/dist/busiest_clients", BUSIEST, busiest, "No client has sent requests in the last seconds."),
      new Part("Hot keys", "/dist/hot_keys", HOT, hottest, "No key was used often in the last 10 s."),
      slowRequests(() => this.isAdmin),
      new Part("Large keys", "/dist/large_keys", LARGE, largest, "There are no keys."),
    ];
    this.button = element("button", { type: "button", on: { click: () => this.load() } }, "Refresh");
    const [clients, hot, slow, large] = this.parts.map((each) => each.root);
    const pair = element("div", { class: "pair" }, hot, large);
    this.when = element("span", { class: "quiet" });
    this.root = element("div", {}, element("div", { class: "page-head" }, element("h2", {}, "Requests"), this.when, this.button), clients, pair, slow);
  }

  update(body) {
    const isFirst = !this.members;
    this.members = body.nodes;
    this.isAdmin = body.is_admin;
    if (isFirst) this.load();
  }

  async load() {
    this.button.disabled = true;
    await Promise.all(this.parts.map((each) => each.load(this.members)));
    this.button.disabled = false;
    const times = this.parts.map((each) => each.loader.loadedAt).filter(Boolean);
    fill(this.when, times.length ? `as of ${clock(Math.min(...times))}` : "");
  }
}

/** A table of what all members answer to one question. */
export class Part {
  constructor(title, path, columns, merge, empty) {
    this.table = new Table(title, columns, { key: (row) => row.id, empty });
    this.loader = new Loader(this.table.root, async () => {
      const running = this.members.filter((each) => !each.error);
      const asked = running.map(({ id }) => get(path, { member: id, limit: ROWS }));
      const answers = await Promise.allSettled(asked);
      const found = answers.filter((each) => each.status === "fulfilled").map((each) => each.value);
      if (!found.length) throw answers[0]?.reason ?? new Error("No node answers.");
      const silent = this.members.filter((each) => answers[running.indexOf(each)]?.status !== "fulfilled").map((each) => each.id);
      const gaps = found.flatMap((each) => each.gaps ?? []).map((gap) => ` Some may be missing: ${gap}.`);
      const missing = (silent.length ? `No answer from ${silent.join(", ")}.` : "") + gaps.join("");
      const ageS = Math.max(...found.map((each) => each.age_s ?? 0));
      const age = ageS >= AGE_SHOWN_S ? ` Measured at ${clock(Date.now() - 1000 * ageS)}.` : "";
      this.table.update((await merge(found)).slice(0, ROWS));
      fill(this.table.empty, missing ? "Unknown: the answers are incomplete." : empty);
      fill(this.silent, [element("span", { class: "warning" }, missing), age]);
    }, title);
    this.silent = element("p", { class: "quiet" });
    this.root = element("section", { class: "card", "aria-label": title }, this.loader.root, this.silent);
  }

  load(members) {
    this.members = members;
    return this.loader.load();
  }
}

/** Adds up the rates of each client over the nodes. */
function busiest(answers) {
  const rows = answers.flatMap((each) => each.clients.map((row) => ({ ...row, node: each.node })));
  const found = new Map();
  for (const { client, node, requests_per_s: rate } of rows.sort((a, b) => b.requests_per_s - a.requests_per_s)) {
    const sum = found.get(client) ?? { id: client, node, rate: 0 };
    found.set(client, { ...sum, rate: sum.rate + rate });
  }
  return [...found.values()].sort((a, b) => b.rate - a.rate);
}

/** Adds up the rates of each key over the nodes. */
function hottest(answers) {
  const found = new Map();
  for (const row of answers.flatMap((each) => each.keys)) {
    const id = keyBase64(row.key);
    const sum = found.get(id) ?? { reads: 0, writes: 0 };
    found.set(id, { id, key: row.key, reads: sum.reads + row.reads_per_s, writes: sum.writes + row.writes_per_s });
  }
  return [...found.values()].sort((a, b) => b.reads + b.writes - a.reads - a.writes);
}

/** One row per operation and outcome, so that one kind of request cannot hide the others. A button expands a row. */
function slowRequests(mayReadTraces) {
  let groups = [];
  const expanded = new Set();
  const expander = ({ kind, similar }) => {
    const label = expanded.has(kind) ? "Hide" : `${similar.length} more`;
    return element("button", { type: "button", class: "expander", "aria-expanded": `${expanded.has(kind)}`, on: { click: (event) => toggle(kind, event.target.parentElement) } }, label);
  };
  const toggle = (kind, cell) => {
    if (!expanded.delete(kind)) expanded.add(kind);
    part.table.update(groups.flatMap((each) => (expanded.has(each.kind) ? [each, ...each.similar] : [each])));
    cell.firstChild.focus();
  };
  const merge = async (answers) => {
    expanded.clear();
    groups = await withCauses(byKind(slowest(answers).map((row) => ({ ...row, hasTrace: mayReadTraces() }))));
    return groups;
  };
  const column = { label: "Similar", means: "Other slow requests with the same operation and outcome.", of: (row) => (row.similar?.length ? expander(row) : "") };
  const part = new Part("Slow requests", "/dist/slow_requests", [SLOW[0], column, ...SLOW.slice(1)], merge, "No node has coordinated a request in the last ten minutes.");
  return part;
}

function byKind(requests) {
  const groups = new Map();
  for (const row of requests) {
    const kind = `${row.op} ${row.outcome}`;
    if (groups.has(kind)) groups.get(kind).similar.push({ ...row, cause: row.reason ?? "" });
    else groups.set(kind, { ...row, kind, similar: [] });
  }
  return [...groups.values()];
}

function slowest(answers) {
  const rows = answers.flatMap((each) => each.requests.map((row) => ({ ...row, node: each.node, id: `${each.node} ${row.chain}` })));
  const seen = new Set(); // a call and its request may both be listed
  return rows.sort((a, b) => b.took_s - a.took_s).filter((row) => !seen.has(row.chain) && seen.add(row.chain));
}

/** Gives each request its `cause`: why it has failed, or else where the time of a slow one went. */
async function withCauses(requests) {
  const rows = requests.slice(0, ROWS).map((row) => ({ ...row, cause: row.reason ?? "" }));
  for (const row of rows.filter((each) => each.hasTrace && !each.cause && each.took_s >= SLOW_S).slice(0, EXPLAINED_MAX)) {
    try {
      row.cause = (await get("/actors/sequence", { chain: `0x${row.chain}` })).why;
    } catch (error) {
      row.cause = `The cause could not be looked up: ${error.message}`;
    }
  }
  return rows;
}

function largest(answers) {
  const smallestFirst = answers.flatMap((each) => each.keys).sort((a, b) => a.bytes - b.bytes);
  const found = new Map(smallestFirst.map((row) => [keyBase64(row.key), row])); // replicas may differ
  return [...found].map(([id, { key, bytes: size }]) => ({ id, key, size })).sort((a, b) => b.size - a.size);
}

function estimate(rate) {
  return rate ? `≈ ${number(Number(rate.toPrecision(2)))}` : "0";
}

const KEY = { label: "Key", wide: true, of: (row) => keyLink(row.key) };

const BUSIEST = [
  { label: "Client", means: "An identity. Without one: the host, and the name from CLIENT SETNAME.", wide: true, of: (row) => visible(row.id, /[\n\t]/g) },
  { label: "Requests/s", means: "Its requests to all nodes, averaged over the last 10 to 20 s. On the direct path, a call is a request to each of several owners.", number: true, of: (row) => number(row.rate) },
  { label: "Main node", means: "The node that receives most of its requests.", of: (row) => row.node },
];

const HOT = [
  KEY,
  { label: "Reads/s", means: "Reads per second in the last 10 s, estimated from one in 32 requests.", number: true, of: (row) => estimate(row.reads) },
  { label: "Writes/s", means: "Writes per second, estimated in the same way.", number: true, of: (row) => estimate(row.writes) },
];

const LARGE = [KEY, { label: "Size", means: "The key and its encoded value in one replica. MEMORY USAGE also counts indexes and overhead.", number: true, of: (row) => bytes(row.size) }];

const SLOW = [
  { label: "Request", means: "The operation. The link shows its path through the cluster.", of: requestLink },
  { label: "Latency", means: "From reading the request to answering it.", number: true, of: (row) => seconds(row.took_s) },
  { label: "Time", number: true, of: (row) => clock(row.at_ms) },
  { label: "Coordinator", means: "The node that received the request and contacted the replicas. None if the client contacted them directly, or reached no node.", of: (row) => (row.coordinator ?? UNKNOWN) || "none" },
  { label: "Consistency", means: "How many replicas had to answer: ONE, a majority (QUORUM), or ALL. LINEARIZABLE: a majority that agrees on the order of changes.", of: (row) => row.level || UNKNOWN },
  { label: "Client", means: "Its address, and the name of a Redis client.", of: (row) => row.client || UNKNOWN },
  { label: "Outcome", of: (row) => element("span", { class: row.outcome === "ok" ? "" : "state bad" }, row.outcome) },
  { label: "Cause", means: `Why the request failed or, for the ${EXPLAINED_MAX} slowest groups, what it waited for. With the scope admin, open any request to see its cause.`, wide: true, of: (row) => visible(row.cause) || UNKNOWN },
  { label: "Keys", wide: true, of: keysOf },
];

/** The Redis database in the name of a key, and the rest of it in base64. */
export function placeOf(name) {
  const [, database = "", rest] = /^(?:redis-db([12]\d|3[01]|[1-9]):)?(.*)$/s.exec(atob(keyBase64(name)));
  return [Number(database), btoa(rest)];
}

export function keyLink(name) {
  const [database, key] = placeOf(name);
  const link = element("a", { class: "key", href: `#/keys/${encodeURIComponent(key) || "-"}${database ? `/${database}` : ""}` }, keyText(keyFrom(key)));
  return database ? element("span", {}, link, element("span", { class: "quiet" }, ` in database ${databaseText(database)}`)) : link;
}

function requestLink({ chain, op, hasTrace }) {
  return hasTrace ? element("a", { href: `#/request/${chain}` }, op) : op;
}

function keysOf(row) {
  const more = row.key_count - row.keys.length;
  const links = row.keys.flatMap((key, at) => (at ? [", ", keyLink(key)] : [keyLink(key)]));
  return more > 0 ? [...links, ` and ${number(more)} more`] : links;
}
