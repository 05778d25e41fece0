// Draws the ring: one circle for each replica, with the partitions sorted by their owners.
// A node has one path for each circle, so the picture has few elements however large the ring is.

import { element, fill, shape } from "./dom.js";
import { counted, number } from "./format.js";

const HALF = 280;
const ZONES = { radius: 250, width: 3 };
const PRIMARIES = { radius: 223, width: 38 };
const REPLICAS = { outer: 202, room: 64, widthMax: 22 };
const GAP = 0.004; // of a turn, between two primaries
const SLICES_MAX = 2048; // of a circle; of more partitions, a sample is drawn
const FLOWS_MAX = 48;
const LETTER = 10; // about the width of one
const HUES = [250, 165, 320, 75, 205, 285, 120];

export class RingPicture {
  constructor() {
    [this.flows, this.circles, this.arrivals, this.needle, this.names] = [0, 1, 2, 3, 4].map(() => shape("g"));
    const stripes = shape(
      "pattern",
      { id: "ring-down", width: 7, height: 7, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" },
      shape("rect", { width: 2, height: 7 }),
    );
    this.svg = shape("svg", { viewBox: `${-HALF} ${-HALF} ${2 * HALF} ${2 * HALF}`, role: "img" }, stripes, this.flows, this.circles, this.arrivals, this.needle, this.names);
    this.svg.addEventListener("pointerover", (event) => this.point(event.target.closest("[data-node]")?.dataset.node));
    this.svg.addEventListener("pointerleave", () => this.point());
    this.legend = element("figcaption");
    this.root = element("figure", { class: "ring-picture" }, this.svg, this.legend);
    this.colours = new Map();
    this.known = new Map(); // in the order of first sight, so that nodes keep their colours in a change
  }

  /**
   * `layout` is the answer to /cluster/partitions, `nodes` are sorted by zone, and `health` has the
   * availability of each partition.
   */
  draw(layout, nodes, health, change) {
    const drawn = layout.members.map(({ id }) => nodes.find((each) => each.id === id));
    const down = `${drawn.map((each) => each.isDown)} ${health}`;
    if (layout !== this.layout) this.arrange(layout, nodes.filter((each) => drawn.includes(each)));
    if (layout !== this.layout || down !== this.down) this.drawCircles(layout, drawn, health);
    Object.assign(this, { layout, down });
    const arrived = drawn.flatMap((node, at) => {
      const { from, to, isNew } = this.sectors.get(at) ?? {};
      return isNew ? [this.path(node, arc(PRIMARIES.radius, from, from + (to - from) * (node.done ?? 0)), PRIMARIES.width)] : [];
    });
    fill(this.arrivals, arrived);
    this.flows.classList.toggle("waits", Boolean(change?.waits_for.length));
    this.point(this.pointed);
  }

  /** Gives each node its colour and sector, and each partition its place. Nodes that join get free sectors. */
  arrange({ members, owners, target }, nodes) {
    for (const each of nodes) this.known.set(each.id, each);
    const colours = coloursOf([...this.known.values()]);
    this.colours = new Map(nodes.map(({ id }) => [id, colours.get(id)]));
    const order = nodes.map(({ id }) => members.findIndex((each) => each.id === id));
    const ranks = members.map((_, at) => order.indexOf(at));
    const byOwners = (a, b) => a.reduce((found, each, at) => found || ranks[each] - (ranks[b[at]] ?? 0), 0);
    const parts = members.map(() => []);
    owners.forEach((row, partition) => parts[row[0]].push(partition));
    const current = new Set(owners.flat());
    const sizes = parts.map((each, at) => (current.has(at) ? each.length : (target?.filter((row) => row[0] === at).length ?? 0)));
    const drawn = order.filter((at) => sizes[at]);
    const gap = Math.min(GAP, 0.1 / drawn.length);
    const unit = (1 - gap * drawn.length) / sizes.reduce((sum, each) => sum + each);
    this.sectors = new Map();
    let from = gap / 2;
    for (const at of drawn) {
      const partitions = parts[at].sort((a, b) => byOwners(owners[a], owners[b]) || (target ? byOwners(target[a], target[b]) : 0));
      const to = from + unit * sizes[at];
      this.sectors.set(at, { from, to, unit, partitions, isNew: !current.has(at) });
      from = to + gap;
    }
  }

  drawCircles({ members, owners, target }, nodes, health) {
    const copies = owners[0].length;
    const width = Math.min(REPLICAS.widthMax, REPLICAS.room / (copies - 1));
    const step = Math.ceil(owners.length / SLICES_MAX);
    const parts = [];
    const circle = (radius, thickness, nodeOf) => {
      for (const [at, d] of this.runs(radius, step, nodeOf)) parts.push(this.path(nodes[at], d, thickness));
    };
    circle(PRIMARIES.radius, PRIMARIES.width, (partition) => owners[partition][0]);
    for (let rank = 1; rank < copies; rank += 1) circle(REPLICAS.outer - (rank - 0.5) * width, width - 2, (partition) => owners[partition][rank]);
    this.inner = REPLICAS.outer - (copies - 1) * width - 3;
    const troubles = this.runs(this.inner - 7, step, (partition) => (health[partition] === "full" ? undefined : health[partition]));
    for (const [kind, d] of troubles) parts.push(shape("path", { d, class: kind, "stroke-width": kind === "unavailable" ? 12 : 5 }));
    if (troubles.size) this.inner -= 14;
    if (target) {
      circle(this.inner - 6, 7, (partition) => target[partition].find((each) => !owners[partition].includes(each)));
      this.inner -= 13;
    }
    this.names.replaceChildren();
    for (const [at, { from, to, isNew }] of this.sectors) {
      if (isNew) parts.push(this.path(nodes[at], arc(PRIMARIES.radius, from, to), PRIMARIES.width, "free"));
      const name = label(nodes[at].id, PRIMARIES.radius, from, to, isNew || nodes[at].isDown ? "bare" : "");
      name.style.setProperty("--behind", this.colours.get(nodes[at].id));
      this.names.append(name);
    }
    const text = [`${number(owners.length)} partitions`, `${counted(copies, "replica")} of each`];
    const middle = target ? [] : text.map((each, at) => shape("text", { class: at ? "middle" : "middle first", y: at ? 18 : -8 }, each));
    this.circles.replaceChildren(...parts, ...this.zones(members), ...middle);
    this.flows.replaceChildren(...(target ? this.flowsOf(owners, target, nodes) : []));
    this.svg.ariaLabel = `The ring: ${text.join(", ")}. The table of nodes has its figures.`;
    const notes = [
      ["", copies === 1 ? "Each partition has one owner." : "The outer circle shows the primary of each partition, the inner ones its other owners."],
      nodes.some((each) => each.isDown) && ["down", "no answer"],
      health.includes("degraded") && ["degraded", "an owner is absent or recovering"],
      health.includes("unavailable") && ["unavailable", "unavailable"],
      target && ["", "The innermost circle shows who gets a new replica. The lines lead from old to new owners."],
    ];
    fill(this.legend, notes.filter(Boolean).map(([kind, words]) => element("span", {}, kind ? element("span", { class: `swatch ${kind}` }) : null, words)));
  }

  /** For each value of `valueOf`, the arcs of the partitions that have it, as the data of one path. */
  runs(radius, step, valueOf) {
    const found = new Map();
    for (const { from, unit, partitions } of this.sectors.values()) {
      for (let start = 0, end = 0; start < partitions.length; start = end) {
        const value = valueOf(partitions[start]);
        while (end < partitions.length && valueOf(partitions[end]) === value) end = Math.min(end + step, partitions.length);
        if (value !== undefined) found.set(value, (found.get(value) ?? "") + arc(radius, from + unit * start, from + unit * end));
      }
    }
    return found;
  }

  path(node, d, width, className = "") {
    const attributes = { d, "stroke-width": width, stroke: node.isDown ? "url(#ring-down)" : this.colours.get(node.id), class: className, "data-node": node.id };
    return shape("path", attributes, shape("title", {}, [node.id, node.zone, node.isDown && "no answer"].filter(Boolean).join(", ")));
  }

  zones(members) {
    const spans = new Map();
    for (const [at, { from, to }] of this.sectors) {
      const { zone } = members[at];
      if (zone) spans.set(zone, { from: spans.get(zone)?.from ?? from, to });
    }
    return [...spans].flatMap(([zone, { from, to }]) => [
      shape("path", { d: arc(ZONES.radius, from + GAP / 2, to - GAP / 2), class: "zone", "stroke-width": ZONES.width }),
      label(zone, ZONES.radius + 15, from, to, "zone"),
    ]);
  }

  /** Curves from the nodes that give up replicas to those that get them; the largest ones. */
  flowsOf(owners, target, nodes) {
    const counts = new Map();
    owners.forEach((row, partition) => {
      const givers = row.filter((each) => !target[partition].includes(each));
      target[partition].filter((each) => !row.includes(each)).forEach((taker, at) => {
        const pair = `${givers[at] ?? row[0]} ${taker}`;
        counts.set(pair, (counts.get(pair) ?? 0) + 1);
      });
    });
    const largest = [...counts].sort((a, b) => b[1] - a[1]).slice(0, FLOWS_MAX);
    return largest.flatMap(([pair, count]) => {
      const ends = pair.split(" ").map(Number);
      const [giver, taker] = ends.map((at) => this.sectors.get(at));
      if (!giver || !taker) return []; // a node that is the primary of nothing
      const middle = ({ from, to }) => (from + to) / 2;
      const end = point(this.inner, middle(taker));
      const d = `M${point(this.inner, middle(giver))}Q0 0 ${end}${taker.isNew ? `L${point(REPLICAS.outer, middle(taker))}` : ""}`;
      const width = 1.5 + (5 * count) / largest[0][1] / Math.sqrt(largest.length);
      const title = shape("title", {}, `${counted(count, "replica")} from ${nodes[ends[0]].id} to ${nodes[ends[1]].id}`);
      return [shape("path", { d, class: "flow", stroke: this.colours.get(nodes[ends[0]].id), "stroke-width": width, "data-node": nodes[ends[0]].id }, title)];
    });
  }

  /** Lets the replicas of one node stand out, or of none. */
  point(id) {
    this.pointed = id;
    const isDrawn = this.colours.has(id);
    for (const each of this.svg.querySelectorAll("[data-node]")) each.classList.toggle("faint", isDrawn && each.dataset.node !== id);
  }

  /** Puts a needle through the owners of a partition; null removes it. */
  mark(partition) {
    if (partition === null) {
      fill(this.needle, []);
      return;
    }
    const { from, unit, partitions } = this.sectors.get(this.layout.owners[partition][0]);
    const turn = from + unit * (partitions.indexOf(partition) + 0.5);
    const d = `M${point(this.inner - 6, turn)}L${point(ZONES.radius, turn)}`;
    const [cx, cy] = point(ZONES.radius, turn).split(" ");
    fill(this.needle, [shape("path", { d, class: "halo" }), shape("path", { d, class: "needle" }), shape("circle", { cx, cy, r: 6 })]);
  }

  /** The colour of a node, for its name in a text. */
  swatch({ id, isDown }) {
    if (isDown) return element("span", { class: "swatch down" });
    const swatch = element("span", { class: "swatch" });
    swatch.style.background = this.colours.get(id) ?? "none";
    return swatch;
  }
}

/** Nodes of one zone get shades of one colour. */
function coloursOf(nodes) {
  const zones = [...new Set(nodes.map((each) => each.zone))];
  const hueOf = (at, count) => (count <= HUES.length ? HUES[at] : 60 + ((at * 113) % 290));
  return new Map(
    nodes.map(({ id, zone }, at) => {
      if (zones.length === 1) return [id, `oklch(${nodes.length <= HUES.length || at % 2 ? 0.72 : 0.8} 0.12 ${hueOf(at, nodes.length)})`];
      const peers = nodes.filter((each) => each.zone === zone);
      const place = peers.findIndex((each) => each.id === id);
      const turn = peers.length > 1 ? place / (peers.length - 1) - 0.5 : 0;
      return [id, `oklch(${[0.7, 0.82, 0.64, 0.76][place % 4]} 0.115 ${hueOf(zones.indexOf(zone), zones.length) + 28 * turn})`];
    }),
  );
}

/** A point at a part of a turn, clockwise from the top. */
function point(radius, turn) {
  const angle = 2 * Math.PI * turn;
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
}

function arc(radius, from, to) {
  return `M${point(radius, from)}A${radius} ${radius} 0 ${to - from > 0.5 ? 1 : 0} 1 ${point(radius, to)}`;
}

/** A name along an arc. If it is too long, its end is shown: there the names of nodes differ. */
function label(name, radius, from, to, className) {
  const room = Math.min(14, Math.floor((2 * Math.PI * radius * (to - from)) / LETTER));
  const ends = [name, `…${name.match(/[^._:-]*$/)[0]}`, name.match(/\d*$/)[0], room > 3 ? `…${name.slice(1 - room)}` : ""];
  const text = ends.find((each) => each.length <= room && /\w/.test(each)) ?? "";
  const turn = (from + to) / 2;
  const upright = turn > 0.25 && turn < 0.75 ? 180 : 0;
  return shape("text", { class: className, transform: `translate(${point(radius, turn)}) rotate(${(360 * turn + upright).toFixed(1)})` }, text);
}
