// One member: its actors with their queues, its clients, and how to end it.

import { get, post } from "./api.js";
import { element, fill, meter, Table } from "./dom.js";
import { bytes, number, percent, seconds, span, UNKNOWN } from "./format.js";
import { stateOf } from "./overview.js";
import { confirmed, Loader } from "./parts.js";

const AGAIN_MS = 5000;
const SHARE = 100;
const CHILDREN = 50;

export class NodePage {
  constructor(id) {
    this.id = id;
    this.head = element("section", { "aria-label": `Node ${id}` });
    this.drain = element("button", { type: "button", class: "danger", on: { click: () => this.askDrain() } }, `Stop ${id} …`);
    this.told = element("p", { role: "status" });
    this.actors = new Table("Actors", ACTOR_COLUMNS, { key: (row) => row.path });
    this.clients = new Table("Clients", CLIENT_COLUMNS, { key: (row) => row.address, empty: "No client is connected to this node." });
    this.actorsLoader = new Loader(this.actors.root, async () => {
      this.actors.update(rows(await get("/actors", { member: id })));
    });
    this.clientsLoader = new Loader(this.clients.root, async () => {
      const body = await get("/dist/clients", { member: id });
      this.clients.update(body.clients);
    });
    this.root = element(
      "div",
      {},
      this.head,
      element("section", {}, this.drain, this.told),
      element("section", {}, this.actorsLoader.root),
      element("section", {}, this.clientsLoader.root),
    );
    this.renew();
  }

  /** Asks again and again, but takes at most one part in `SHARE` of the node's time. */
  async renew() {
    const began = performance.now();
    if (!document.hidden) await Promise.all([this.actorsLoader.load(), this.clientsLoader.load()]);
    const waitMs = Math.max(AGAIN_MS, SHARE * (performance.now() - began));
    if (!this.closed) this.timer = setTimeout(() => this.renew(), waitMs);
  }

  close() {
    this.closed = true;
    clearTimeout(this.timer);
  }

  update(body) {
    const row = body.nodes.find((each) => each.id === this.id);
    if (!row) {
      fill(this.head, [element("h2", {}, this.id), element("p", {}, "The cluster does not know this node any more.")]);
      return;
    }
    this.row = row;
    const copies = body.nodes.reduce((sum, each) => sum + each.copies, 0);
    const facts = [
      ["Address", row.address],
      ["State", row.error || row.reason || stateOf(row)[0]],
      ["Zone", row.zone || "none"],
      ["Weight", number(row.weight)],
      ["Release", row.release],
      ["Uptime", span(row.uptime_s)],
      ["Keys", number(row.keys)],
      ["Memory", row.memory_max ? `${bytes(row.memory_bytes)} of ${bytes(row.memory_max)}` : bytes(row.memory_bytes)],
      ["Share of the copies", copies ? percent(row.copies / copies) : UNKNOWN],
      ["Can be stopped", stopOf(row)],
    ];
    const list = facts.flatMap(([name, text]) => [element("dt", {}, name), element("dd", {}, text ?? UNKNOWN)]);
    fill(this.head, [element("p", {}, element("a", { href: "#/" }, "← Overview")), element("h2", {}, this.id), element("dl", {}, ...list)]);
  }

  async askDrain() {
    const needed = this.row && !this.row.safe_to_restart ? this.row.unsafe_reason : "";
    const answer = await confirmed({
      title: `Stop ${this.id}?`,
      text: "It finishes its requests, hands over its hints, and exits. Start it again on its machine.",
      warning: needed && `The cluster needs this node now: ${needed}. Some keys may become unavailable or be lost.`,
      accept: needed ? "Stop it all the same" : "Stop it",
    });
    if (!answer) return;
    fill(this.told, `${this.id} is asked to stop …`);
    try {
      await post("/dist/drain", { member: this.id, force: Boolean(needed) });
      fill(this.told, `${this.id} is stopping.`);
    } catch (error) {
      fill(this.told, `${this.id} stays: ${error.message}`);
    }
  }
}

/** Whether the cluster can do without a node; releases before this one do not tell. */
function stopOf(row) {
  if (row.error) return "it does not answer";
  if (row.safe_to_restart === null) return null;
  return row.safe_to_restart ? "yes" : `no: ${row.unsafe_reason}`;
}

/** The tree of actors as rows, parents before children. Of many children, those with most mail. */
function rows(tree, depth = 0) {
  const own = tree.queue_len === undefined || depth === 0 ? [] : [{ ...tree, depth }];
  const below = own.length ? depth + 1 : Math.max(depth, 1);
  const many = tree.children.length > CHILDREN;
  const children = many ? [...tree.children].sort((a, b) => b.queue_len - a.queue_len).slice(0, CHILDREN) : tree.children;
  return [...own, ...children.flatMap((each) => rows(each, below))];
}

const FULL = 0.5;

const ACTOR_COLUMNS = [
  {
    label: "Actor",
    means: "A part of the node that does one job, with a queue of its own. Some have further actors below them.",
    of: (row) => {
      const name = element("span", { class: "actor", title: row.path }, row.path.split("/").at(-1));
      name.style.paddingLeft = `${1.1 * (row.depth - 1)}rem`;
      return name;
    },
  },
  { label: "State", of: (row) => element("span", { class: row.state === "running" ? "" : "state warn" }, row.state) },
  { label: "Queue", means: "Messages that wait for the actor, and how many can wait at most.", number: true, of: (row) => meter(row.queue_len, row.queue_capacity, `${number(row.queue_len)} of ${number(row.queue_capacity)}`, `at most ${row.queue_peak} so far`, row.queue_len > FULL * row.queue_capacity ? "warn" : "") },
  { label: "Longest queue", means: "The most messages that have waited at a time since the actor started.", number: true, of: (row) => number(row.queue_peak) },
  { label: "Handled", means: "Messages that the actor has worked on.", number: true, of: (row) => number(row.handled) },
  { label: "Waits", means: "How long a message waits in the queue on average.", number: true, of: (row) => seconds(row.handled ? row.waited_total_s / row.handled : null) },
  { label: "Works", means: "How long the actor works on a message on average.", number: true, of: (row) => seconds(row.handled ? row.took_total_s / row.handled : null) },
  { label: "Refused", means: "Messages that found the queue full, or were dropped.", number: true, of: (row) => number(row.refused + row.dropped) },
  { label: "Restarts", means: "How often the actor has failed and was started again.", number: true, of: (row) => element("span", { class: row.restarts ? "state warn" : "", title: row.last_error }, number(row.restarts)) },
];

const CLIENT_COLUMNS = [
  { label: "Address", of: (row) => row.address },
  { label: "Identity", of: (row) => row.identity || "anonymous" },
  { label: "Protocol", of: (row) => row.protocol ?? "websocket" },
  { label: "Connected for", number: true, of: (row) => span(row.connected_s) },
  { label: "Requests in flight", number: true, of: (row) => number(row.in_flight) },
];
