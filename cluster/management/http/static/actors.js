// A live diagram of one node's six actors: message rates, mailboxes, restarts and waiting hints.

import { get } from "./api.js";
import { element, explained, fill, shape } from "./dom.js";
import { counted, number, seconds, span, UNKNOWN } from "./format.js";
import { Loader } from "./parts.js";

const POLL_MS = 1000;
const POLL_MAX_MS = 10000;
const BACKOFF = 20; // wait this many response times, so that a busy node is polled less often
const RATE_S = 3;
const HISTORY_S = 60;
const FULL = 0.5;

/** For each actor: its title, its job, and the arrow that connects it to its neighbour. */
export const ACTORS = {
  failure_detector: ["Failure detector", "Tracks which nodes are alive", "up", "members"],
  ring_keeper: ["Ring keeper", "Decides who owns each key", "right", "ring"],
  replicator: ["Replicator", "Holds the records, and serves reads and writes"],
  hint_queue: ["Hint queue", "Delivers missed writes later", "down", "missed writes"],
  anti_entropy: ["Anti-entropy", "Compares replicas", "up", "repairs"],
  rebalancer: ["Rebalancer", "Pulls missing data", "up", "partitions"],
};

const TERMS = [
  ["Messages/s", "Messages that the actor handled in the last few seconds, including its timers and this page's queries. One message can carry many requests."],
  ["Mailbox", "Messages that are waiting for the actor, and the highest number so far."],
  ["Oldest", "The age of the oldest message of an actor that is stuck, slow or has crashed."],
  ["Restarts", "How often the supervisor has restarted the actor after a crash."],
  ["Hints", "Writes that this node keeps for peers that missed them. The chart covers the last minute."],
];

export class ActorDiagram {
  /** Shows the given member; without one, a member with an unhealthy actor, until the user chooses. */
  constructor(member) {
    this.member = member;
    this.isChosen = Boolean(member);
    this.readings = [];
    this.choice = element("select", { "aria-label": "Node of the diagram", hidden: Boolean(member), on: { change: () => this.choose() } });
    this.boxes = element("div", { class: "diagram" });
    this.loader = new Loader(this.boxes, () => this.read());
    const head = element("div", { class: "diagram-head" }, element("h2", {}, "Actors"), this.choice);
    this.root = element("section", { class: "card", "aria-label": "Actor diagram" }, head, this.loader.root, explained("What the figures mean", TERMS));
  }

  update({ node, nodes }) {
    this.member ??= node;
    const worst = Math.max(...nodes.map(troubleOf));
    if (!this.isChosen && worst > troubleOf(nodes.find(({ id }) => id === this.member))) {
      this.member = nodes.find((each) => troubleOf(each) === worst).id;
      this.clear();
    }
    fill(this.choice, nodes.map(({ id }) => element("option", {}, id)));
    this.choice.value = this.member;
    this.timer ??= setTimeout(() => this.poll());
  }

  choose() {
    this.isChosen = true;
    this.member = this.choice.value;
    this.clear();
    this.loader.load();
  }

  clear() {
    this.readings = [];
    this.loader.loadedAt = null;
    fill(this.boxes, []);
  }

  close() {
    this.closed = true;
    clearTimeout(this.timer);
  }

  async poll() {
    const began = performance.now();
    if (!document.hidden && this.root.offsetParent) await this.loader.load();
    const waitMs = this.isPartial ? POLL_MS : Math.min(POLL_MAX_MS, Math.max(POLL_MS, BACKOFF * (performance.now() - began)));
    if (!this.closed) this.timer = setTimeout(() => this.poll(), waitMs);
  }

  async read() {
    const { member } = this;
    try {
      const report = await get("/dist/report", { member, partial: 1, after: Number.MAX_SAFE_INTEGER });
      this.isPartial = Boolean(report.unanswered); // it was late because of an actor, not load
      if (member === this.member) this.draw(report);
    } catch (error) {
      if (member !== this.member) return;
      this.clear(); // old figures must not look live
      throw error;
    }
  }

  draw({ actors, hints, status, actor_problems: problems = status.actor_problems ?? [] }) {
    const { uptime_s: now, boot } = status;
    const earlier = this.readings.filter((each) => each.boot === boot && each.at < now && each.at >= now - HISTORY_S);
    const base = earlier.findLast((each) => each.at <= now - RATE_S) ?? earlier[0];
    this.readings = [...earlier, { at: now, boot, actors, hints: hints?.total ?? earlier.at(-1)?.hints ?? 0 }];
    const others = problems.filter((each) => !(each.actor in ACTORS)).map((each) => box(each.actor, each, null));
    fill(this.boxes, Object.keys(ACTORS).map((name) => {
      const actor = actors[name];
      const rate = actor && base ? (actor.handled - base.actors[name].handled) / (now - base.at) : null;
      const health = problems.find((each) => each.actor === name);
      return box(name, actor && { ...actor, ...health }, rate, name === "hint_queue" && actor && hints ? backlog(hints, this.readings) : null);
    }).concat(others));
  }
}

/** Ranks a member by its actors: 2 if one is stuck, 1 if one is slow or has crashed, else 0. */
function troubleOf(row) {
  const problems = row?.actor_problems ?? [];
  if (row?.unanswered.length || problems.some((each) => each.problem === "stuck")) return 2;
  return problems.length ? 1 : 0;
}

function box(name, actor, rate, extra) {
  const [title, job, direction, carries] = ACTORS[name] ?? [name, "Shown only while it is unhealthy"];
  const state = actor?.problem ?? actor?.state ?? "disabled";
  const level = !actor ? "quiet" : state === "running" ? "" : "bad";
  const heading = element("h3", { class: `state dot ${level}` }, level ? `${title} (${state})` : title);
  return element(
    "div",
    { class: `box ${name in ACTORS ? name : "other"}`, role: "group", "aria-label": title },
    direction && element("span", { class: `flow ${direction}`, "aria-hidden": "true" }, carries),
    element("div", {}, heading, element("p", { class: "quiet" }, job), actor && figures(actor, rate)),
    extra,
  );
}

function figures({ queue_len: queued, mailbox: depth = queued, queue_peak: peak, queue_capacity: capacity, restarts, oldest_s: oldest, last_crash: crash }, rate) {
  const rows = [
    ["Messages/s", rate === null ? UNKNOWN : number(Number(rate.toFixed(1))), false],
    ["Mailbox", number(depth) + (peak === undefined ? "" : ` (peak ${number(Math.max(peak, depth))})`), depth > FULL * capacity],
    oldest && ["Oldest", seconds(oldest), true],
    restarts !== undefined && ["Restarts", number(restarts), restarts > 0],
    crash && ["Last crash", `${crash.error}, ${span(crash.age_s)} ago`, true],
  ].filter(Boolean);
  return element("dl", {}, ...rows.flatMap(([label, text, isHigh]) => [element("dt", {}, label), element("dd", { class: isHigh ? "warning" : null }, text)]));
}

/** The hints that are waiting, and a chart of their number. */
function backlog({ total, targets }, readings) {
  const peak = Math.max(...readings.map((each) => each.hints));
  const points = readings.map(({ at, hints }) => [HISTORY_S + at - readings.at(-1).at, 1 - hints / (peak || 1)]);
  const area = shape("path", { d: `M${points[0][0]},1L${points.join("L")}V1Z` });
  const peers = Object.keys(targets).filter((each) => targets[each]);
  const note = total ? `for ${peers.length > 3 ? counted(peers.length, "node") : peers.join(", ")}` : peak ? `down from ${number(peak)}` : "waiting";
  return element(
    "div",
    { class: total ? "backlog filled" : "backlog" },
    element("p", {}, element("strong", {}, counted(total, "hint")), ` ${note}`),
    shape("svg", { viewBox: `0 0 ${HISTORY_S} 1`, preserveAspectRatio: "none", "aria-hidden": "true" }, area),
  );
}
