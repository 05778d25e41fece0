// One member: its state and disk, its charts, clients, options and actors, and how to stop it.

import { actorStates } from "./actor-state.js";
import { ActorDiagram } from "./actors.js";
import { get, post } from "./api.js";
import { Charts } from "./chart.js";
import { element, fill, meter, Table } from "./dom.js";
import { bytes, number, percent, seconds, span, UNKNOWN, visible } from "./format.js";
import { keyShare, LOAD, memoryOf, problemOf, stateMark } from "./overview.js";
import { confirmed, failedAction, Loader, otherConsoles } from "./parts.js";

const AGAIN_MS = 5000;
const SHARE = 100;
const CHILDREN = 50;

export class NodePage {
  constructor(id) {
    this.id = id;
    this.state = element("span");
    this.drain = element("button", { type: "button", class: "danger", on: { click: () => this.askDrain() } }, `Stop ${id} …`);
    this.told = element("p", { role: "status" });
    this.facts = element("section", { class: "facts", "aria-label": `Node ${id}` });
    this.diagram = new ActorDiagram(id);
    this.states = actorStates(id);
    this.charts = new Charts();
    this.chartsLoader = new Loader(this.charts.root, async () => {
      this.charts.update(await get("/cluster/overview", { history_of: id }), this.row?.memory_max ?? 0);
    });
    const clients = new Table("Clients", CLIENT_COLUMNS, { key: (row) => row.address, empty: "No client is connected to this node." });
    this.clients = new Loader(clients.root, async () => clients.update((await get("/dist/clients", { member: id })).clients), "Clients");
    this.options = optionsLoader(id);
    const actors = new Table("Actors", ACTOR_COLUMNS, { key: (row) => row.path });
    this.actors = new Loader(actors.root, async () => actors.update(rows(await get("/actors", { member: id }))));
    this.inside = element(
      "details",
      { class: "card inside", on: { toggle: () => this.inside.open && this.actors.load() } },
      element("summary", {}, "All actors and their mailboxes"),
      this.actors.root,
    );
    this.live = element("div", {}, ...[this.clients, this.options].map((each) => element("section", { class: "card long" }, each.root)), this.inside);
    this.root = element(
      "div",
      {},
      element("p", {}, element("a", { href: "#/" }, "← Overview")),
      element("div", { class: "page-head" }, element("h2", {}, id), this.state, this.drain),
      this.told,
      this.diagram.root,
      this.states.root,
      this.facts,
      this.chartsLoader.root,
      this.live,
    );
  }

  /** Asks again and again, but takes at most one part in `SHARE` of the node's time. */
  async renew() {
    const began = performance.now();
    if (!document.hidden && !this.live.hidden) await Promise.all([this.clients.load(), this.inside.open && this.actors.load()]);
    const waitMs = Math.max(AGAIN_MS, SHARE * (performance.now() - began));
    if (!this.closed) this.timer = setTimeout(() => this.renew(), waitMs);
  }

  close() {
    this.closed = true;
    this.diagram.close();
    clearTimeout(this.timer);
  }

  update(body) {
    const before = this.row;
    const row = body.nodes.find((each) => each.id === this.id);
    this.row = row;
    this.overview = body;
    this.followStop(row, body.interval_s);
    this.drain.hidden = !row || Boolean(row.error) || !body.is_admin;
    this.live.hidden = this.diagram.root.hidden = this.states.root.hidden = !row || (Boolean(row.error) && !row.unanswered.length);
    this.chartsLoader.root.hidden = !row;
    fill(this.state, row ? stateMark(row) : "");
    fill(this.facts, row ? factsOf(row, body.nodes) : element("p", {}, "The cluster has no such member."));
    if (!row) return;
    this.diagram.update(body);
    if (!document.hidden) this.chartsLoader.load();
    if (!document.hidden && !this.live.hidden) this.states.load();
    if (!this.live.hidden && (!row.boot || row.boot !== before?.boot)) this.options.load();
    if (!this.isRenewing) this.renew();
    this.isRenewing = true;
  }

  /** Called when `node`, which serves the console, does not answer. */
  lose(node) {
    if (node !== this.id) return;
    this.drain.hidden = true;
    fill(this.state, stateMark({ health: { level: "bad", text: this.stop?.isAccepted ? "stopped" : "no answer" } }));
    this.followStop(null);
  }

  /** Keeps the message about a stop true. An overview may have been gathered up to `intervalS` earlier. */
  followStop(row, intervalS) {
    const { boot, isAccepted, refusedAt } = this.stop ?? {};
    if (isAccepted && !row?.boot) fill(this.told, `${this.id} has stopped.`);
    if (!row?.boot || (row.boot === boot && !(row.safe_to_restart && Date.now() > refusedAt + 1000 * intervalS))) return;
    this.stop = null;
    fill(this.told, "");
  }

  async askDrain() {
    const own = this.id === this.overview.node ? [element("strong", {}, " It serves this console, which stops with it. "), ...otherConsoles(this.overview)] : [];
    const needed = this.row && !this.row.safe_to_restart ? this.row.unsafe_reason : "";
    const answer = await confirmed({
      title: `Stop ${this.id}?`,
      text: ["It finishes its requests, hands over its hints, and exits. Start it again on its machine.", ...own],
      warning: needed && `The cluster needs this node now: ${needed}. Some keys may become unavailable or be lost.`,
      accept: needed ? "Stop it anyway" : "Stop it",
    });
    if (!answer) return;
    const stop = { boot: this.row?.boot };
    this.stop = stop;
    fill(this.told, `${this.id} is being stopped …`);
    try {
      await post("/dist/drain", { member: this.id, force: Boolean(needed) });
      stop.isAccepted = true;
      fill(this.told, `${this.id} is stopping.`);
    } catch (error) {
      if (!error.mayHaveEffect) stop.refusedAt = Date.now();
      fill(this.told, failedAction(error, `${this.id} keeps running`));
    }
  }
}

/** Cards with what the overview knows about a member. */
function factsOf(row, nodes) {
  const node = [
    ["Address", row.address],
    ["Problem", problemOf(row) && bad(problemOf(row))],
    ["Zone", row.zone || "none"],
    ["Release", row.release],
    ["Uptime", row.error ? null : span(row.uptime_s)],
    ["Safe to stop", stopOf(row)],
  ];
  const data = [
    ["Cache keys", row.error ? null : number(row.keys)],
    ["Memory", row.error ? null : memoryOf(row)],
    ["Share of keys", percent(keyShare(row, nodes))],
    ["Weight", number(row.weight)],
    ["Hints", row.error ? null : number(row.hints)],
  ];
  const load = row.error ? [["State", "unknown: the node does not answer"]] : LOAD.map((each) => [each.label, each.of(row)]);
  return [card("Node", node), card("Data", data), card("Load", load), card("Disk", diskFacts(row))];
}

function diskFacts({ disk, error, unanswered, health }) {
  if (unanswered.includes("journal")) return [["State", "unknown: the journal actor does not answer"]];
  if (error) return [["State", "unknown: the node does not answer"]];
  if (!disk) return [["State", "none: without --data-dir, the records are in memory only"]];
  const trouble = health.disk || (disk.is_full && "full");
  const room = disk.size_bytes && `${bytes(disk.needed_bytes)} of ${bytes(disk.usable_bytes)} usable`;
  return [
    ["State", trouble ? bad(disk.failure ? `${trouble}: ${disk.failure}` : trouble) : "working"],
    ["Journal", bytes(disk.bytes)],
    ["Free space", disk.size_bytes ? `${bytes(disk.free_bytes)} of ${bytes(disk.size_bytes)}` : null],
    ["Space needed", disk.size_bytes ? (disk.is_full ? bad(`${room}: no room for more data`) : room) : null],
    ["Unsaved changes", disk.behind_s ? `from the last ${seconds(disk.behind_s)}` : "none"],
    ["Quarantined", disk.set_aside_bytes ? bad(`${bytes(disk.set_aside_bytes)} in .old or .damaged files`) : null],
  ];
}

function bad(text) {
  return element("span", { class: "warning" }, text);
}

/** `facts` are pairs of a name and its content; those without content are left out. */
function card(title, facts) {
  const list = facts.filter(([, content]) => content).flatMap(([name, content]) => [element("dt", {}, name), fill(element("dd"), content)]);
  return element("div", { class: "card" }, element("h3", {}, title), element("dl", {}, ...list));
}

/** The options of a member: those that differ from their defaults, and on demand the others. */
function optionsLoader(member) {
  const [changed, others] = ["Options", "Options with default values"].map((title) => new Table(title, OPTION_COLUMNS, { key: (row) => row.name }));
  const summary = element("summary");
  const more = element("details", { class: "inside" }, summary, others.root);
  return new Loader(element("div", { class: "options" }, changed.root, more), async () => {
    const { options } = await get("/dist/config", { member, described: 1 });
    changed.update(options.filter((each) => !each.is_default));
    others.update(options.filter((each) => each.is_default));
    fill(summary, `${others.data.length} more have their default values`);
    more.hidden = !others.data.length;
  }, "Options");
}

/** The value of an option, in the unit that its name has. */
function optionText({ name, value, is_default: isDefault, default: byDefault }) {
  if (value && name.includes("_bytes")) return bytes(value); // its default may depend on other options
  if (isDefault) return byDefault || "none";
  if (typeof value !== "number") return visible([value ?? "off"].flat().join(", "));
  return `${value} ${name.match(/_(m?s)$/)?.[1] ?? ""}`.trim();
}

const OPTION_COLUMNS = [
  { label: "Option", of: (row) => element("code", { class: "option" }, row.flag) },
  { label: "Value", wide: true, of: optionText },
  { label: "Meaning", wide: true, of: (row) => element("span", { class: "quiet" }, row.help) },
];

/** Whether the cluster can do without a node. */
function stopOf(row) {
  if (row.error) return null;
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
    means: "A part of the node that does one job, with its own mailbox. Some have child actors.",
    of: (row) => {
      const name = element("span", { class: "actor", title: row.path }, row.path.split("/").at(-1));
      name.style.paddingLeft = `${1.1 * (row.depth - 1)}rem`;
      return name;
    },
  },
  { label: "State", of: (row) => element("span", { class: row.state === "running" ? "" : "state warn" }, row.state) },
  { label: "Mailbox", means: "Messages waiting for the actor, and the mailbox capacity.", number: true, of: (row) => meter(row.queue_len, row.queue_capacity, `${number(row.queue_len)} of ${number(row.queue_capacity)}`, `at most ${row.queue_peak} so far`, row.queue_len > FULL * row.queue_capacity ? "warn" : "") },
  { label: "Oldest", means: "The age of the oldest message that is waiting or being handled.", number: true, of: (row) => seconds(row.oldest_s || null) },
  { label: "Peak", means: "The highest mailbox depth since the actor started.", number: true, of: (row) => number(row.queue_peak) },
  { label: "Handled", means: "Messages that the actor has processed.", number: true, of: (row) => number(row.handled) },
  { label: "Wait time", means: "Average time that a message spends in the mailbox.", number: true, of: (row) => seconds(row.handled ? row.waited_total_s / row.handled : null) },
  { label: "Work time", means: "Average processing time per message.", number: true, of: (row) => seconds(row.handled ? row.took_total_s / row.handled : null) },
  { label: "Refused", means: "Messages that found the mailbox full, or were dropped.", number: true, of: (row) => number(row.refused + row.dropped) },
  { label: "Restarts", means: "How often the actor was restarted after a crash.", number: true, of: (row) => element("span", { class: row.restarts ? "state warn" : "", title: row.last_error }, number(row.restarts)) },
];

const CLIENT_COLUMNS = [
  { label: "Address", of: (row) => row.address },
  { label: "Name", of: (row) => row.name || UNKNOWN },
  { label: "Identity", of: (row) => row.identity || "anonymous" },
  { label: "Protocol", of: (row) => row.protocol },
  { label: "Connected", number: true, of: (row) => span(row.connected_s) },
  { label: "Requests in flight", number: true, of: (row) => number(row.in_flight) },
];
