// Charts of the last ten minutes, as SVG: of all nodes together, or of one.

import { element, explained, fill, shape } from "./dom.js";
import { bytes, clock, number, percent, seconds } from "./format.js";

const WIDTH = 600;
const HEIGHT = 120;
const STEP_MS = 5000;
const SPAN_MS = 600000;
const GAP_MS = 12000;
const COMPLETE_MS = 1500; // a younger sample may still lack the part of some nodes
const TICKS_S = [5, 10, 15, 30, 60, 120, 180];
const TICKS_MAX = 3.4;
const EVENTS_SHOWN = 4;

const compact = new Intl.NumberFormat("en", { notation: "compact" });

const TERMS = [
  ["Requests/s", "Client requests, how many of them failed, and how many more were refused as overloaded."],
  ["Call latency", "Whole calls that a node coordinated, including the wait for replicas, but not the network to the client. Requests that were refused as unavailable do not count. p50 is the median, and p99 is the 99th percentile. The scale is logarithmic."],
  ["Replica latency", "How long one replica takes for a request that a client sent directly. The client waits for several replicas and the network, so its call can take much longer."],
  ["Hit ratio", "The share of reads that found a value."],
  ["Busy", "Share of the time that the busiest node spent running or waiting for a core. At 100 % it is saturated."],
  ["Waiting time", "The 99th percentile of queueing delay. It rises before nodes refuse requests."],
  ["Resident memory", "Total process memory."],
  ["Memory", "Memory used by records, including all replicas."],
  ["Evictions/s", "Keys that were dropped because the memory was full."],
  ["Missed writes", "A node that was down or slow has missed writes. The others keep them for it as hints, and repair what is still missing later."],
  ["Shading", "Data from a node is missing. It was down, or failed before a console had fetched its data for that period."],
];

/** All charts of a page. They have the same time axis, and one cursor. */
export class Charts {
  constructor() {
    this.charts = [
      new Chart(this, "Requests/s", [{ label: "total", of: (each) => each.requests_per_s }, { label: "failed", of: (each) => each.failures_per_s, class: "bad", quietAt: 0 }, { label: "refused", of: (each) => each.shed_per_s, class: "second", quietAt: 0 }], { format: number }),
      new Chart(this, "Call latency", [{ label: "p50", of: (each) => each.call_p50_s }, { label: "p99", of: (each) => each.call_p99_s, class: "second" }], { format: seconds, logarithmic: true, none: "No coordinated calls" }),
      new Chart(this, "Replica latency", [{ label: "p50", of: (each) => each.replica_p50_s }, { label: "p99", of: (each) => each.replica_p99_s, class: "second" }], { format: seconds, logarithmic: true, none: "No direct requests" }),
      new Chart(this, "Hit ratio", [{ label: "hits", of: (each) => each.hit_ratio }], { format: percent, top: 1 }),
      new Chart(this, "Busy", [{ label: "busy", of: (each) => each.busy }], { format: percent, top: 1, none: "Not measured" }),
      new Chart(this, "Waiting time", [{ label: "p99", of: (each) => each.wait_p99_s }], { format: seconds, logarithmic: true, none: "No waits were measured" }),
      new Chart(this, "Resident memory", [{ label: "resident", of: (each) => each.resident_bytes }], { format: bytes, base: 2, none: "Not measured" }),
      new Chart(this, "Memory", [{ label: "used", of: (each) => each.memory_bytes }], { format: bytes, limit: () => this.memoryMax, base: 2 }),
      new Chart(this, "Evictions/s", [{ label: "evicted", of: (each) => each.evicted_per_s }], { format: number }),
      new Chart(this, "Missed writes", [{ label: "hints waiting", of: (each) => each.hints }, { label: "repairs/s", of: (each) => each.repaired_per_s, class: "second", quietAt: 0 }], { format: number }),
    ];
    this.samples = [];
    this.pointedMs = null;
    this.legend = element("ul", { class: "legend", "aria-label": "Legend" });
    const grid = element("div", { class: "charts" }, ...this.charts.map((each) => each.root));
    this.root = element("section", { "aria-label": "Charts" }, this.legend, grid, explained("What the charts show", TERMS));
  }

  /** The axis begins with the first sample, so that a young cluster fills the width. `memoryMax` 0: no limit. */
  update({ history, events, summary, at_ms: nowMs }, memoryMax) {
    this.nodes = summary.nodes;
    this.memoryMax = memoryMax;
    this.endMs = Math.floor((nowMs - COMPLETE_MS) / STEP_MS) * STEP_MS;
    this.samples = history.filter((each) => each.at_ms <= this.endMs && each.at_ms >= this.endMs - SPAN_MS);
    this.beginMs = Math.min(this.samples[0]?.at_ms ?? Infinity, this.endMs - STEP_MS);
    this.events = this.samples.length ? events.filter((each) => each.wall_ms >= this.beginMs) : [];
    let most = 0;
    this.partial = this.samples.filter((each) => each.nodes < Math.min(this.nodes, (most = Math.max(most, each.nodes))));
    const stepS = TICKS_S.find((each) => this.endMs - this.beginMs <= TICKS_MAX * 1000 * each);
    this.ticks = [];
    for (let at = Math.ceil(this.beginMs / 1000 / stepS) * 1000 * stepS; at <= this.endMs; at += 1000 * stepS) {
      this.ticks.push({ part: this.part(at), text: stepS < 60 ? clock(at) : clock(at).slice(0, -3) });
    }
    for (const chart of this.charts) chart.draw();
    this.showLegend();
    this.showFigures();
  }

  /** Explains the lines and shadings that the charts have at present. */
  showLegend() {
    const entries = [
      this.events.length && legendEntry("marks", "M6 0V14", "an event (hover for details)"),
      this.memoryMax && legendEntry("limit", "M0 7H14", "the memory limit"),
      this.partial.length && legendEntry("shade", "M0 0H14V14H0Z", "data from a node is missing"),
    ];
    fill(this.legend, entries.filter(Boolean));
  }

  /** Where a time is on the axis, from 0 to 1. */
  part(ms) {
    return Math.max(0, Math.min(1, (ms - this.beginMs) / (this.endMs - this.beginMs)));
  }

  /** Moves the cursor to a part of the axis of one chart; null: back to the present. */
  point(chart, part) {
    this.pointedAt = chart;
    this.pointedMs = chart && this.samples.length ? this.beginMs + part * (this.endMs - this.beginMs) : null;
    this.showFigures();
  }

  showFigures() {
    const atMs = this.pointedMs ?? this.endMs;
    const distance = (sample) => Math.abs(sample.at_ms - atMs);
    const sample = this.samples.filter((each) => distance(each) < GAP_MS).sort((a, b) => distance(a) - distance(b))[0];
    const isNear = (event) => Math.abs(this.part(event.wall_ms) - this.part(atMs)) < 0.025;
    const events = this.pointedMs === null ? [] : this.events.filter(isNear).slice(-EVENTS_SHOWN);
    const cursorMs = this.pointedMs === null ? null : sample?.at_ms ?? atMs;
    for (const chart of this.charts) chart.show(sample, cursorMs, chart === this.pointedAt ? events : []);
  }
}

/**
 * One chart of `group`: `lines` are { label, of: (sample) => number or null, class, quietAt }.
 *
 * `format` shows a value, `limit()` is a line of its own, `logarithmic` is for latencies, and
 * `none` is the text for samples without values.
 */
class Chart {
  constructor(group, title, lines, { format, limit = () => 0, logarithmic = false, top = 0, base = 10, none = "No requests to measure" }) {
    Object.assign(this, { group, lines, format, limit, logarithmic, top, base, none });
    this.paths = lines.map((line) => shape("path", { class: `curve ${line.class ?? ""}` }));
    [this.shade, this.grid, this.area, this.limitPath, this.marks, this.cursor] = ["shade", "grid", "area", "limit", "marks", "cursor"].map((name) => shape("path", { class: name }));
    const svg = shape(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      ...[this.shade, this.grid, this.area, this.limitPath, this.marks, ...this.paths, this.cursor],
    );
    this.figures = lines.map((line) => element("strong", { class: line.class ?? "" }, ""));
    this.ofLimit = element("span", { class: "limit" });
    this.labels = element("p", { class: "scale", "aria-hidden": "true" });
    this.axis = element("p", { class: "axis", "aria-hidden": "true" });
    this.when = element("span", { class: "when" });
    this.empty = element("p", { class: "no-data" });
    this.tip = element("ul", { class: "tip", hidden: true });
    const legend = lines.map((line, at) => element("span", {}, this.figures[at], lines.length > 1 ? ` ${line.label}` : ""));
    this.summary = element("p", { class: "for-readers" });
    const point = (event) => {
      const box = svg.getBoundingClientRect();
      group.point(this, Math.min(1, (event.clientX - box.left) / box.width));
    };
    const leave = (event) => event.pointerType !== "touch" && group.point(null); // a finger covers what it points at
    this.root = element(
      "figure",
      { class: "chart card" },
      element("figcaption", {}, element("span", {}, title), this.when),
      element("p", { class: "values" }, ...legend, this.ofLimit),
      element("div", { class: "plot", on: { pointermove: point, pointerdown: point, pointerleave: leave, pointercancel: () => group.point(null) } }, svg, this.labels, this.empty),
      this.axis,
      this.tip,
      this.summary,
    );
  }

  draw() {
    const { samples, partial, ticks, events } = this.group;
    const series = this.lines.map((line) => samples.map(line.of).filter((each) => each !== null));
    const values = series.flat();
    const rows = this.scale(values);
    const upright = (part) => `M${(WIDTH * part).toFixed(1)} 0V${HEIGHT}`;
    const level = (y) => `M0 ${y.toFixed(1)}H${WIDTH}`;
    const levels = Array.from({ length: rows + 1 }, (_, at) => level((HEIGHT * at) / rows));
    this.grid.setAttribute("d", [...levels, ...ticks.map((each) => upright(each.part))].join(""));
    const step = (sample) => `${upright(this.group.part(sample.at_ms - STEP_MS))}H${(WIDTH * this.group.part(sample.at_ms)).toFixed(1)}V0Z`;
    this.shade.setAttribute("d", partial.map(step).join(""));
    this.marks.setAttribute("d", events.map((each) => upright(this.group.part(each.wall_ms))).join(""));
    this.limitPath.setAttribute("d", this.limit() ? level(this.y(this.limit())) : "");
    this.lines.forEach((line, at) => {
      const runs = series[at].every((each) => each === line.quietAt) ? [] : this.runs(line.of);
      this.paths[at].setAttribute("d", runs.map((run) => `M${run.join("L")}h0`).join("")); // h0: one point is a dot
      if (!at) this.area.setAttribute("d", runs.map((run) => `M${run[0][0]},${HEIGHT}L${run.join("L")}V${HEIGHT}Z`).join(""));
    });
    fill(this.labels, values.length ? [this.high, this.low].map((each) => element("span", {}, (this.format === number ? compact.format : this.format)(each))) : []);
    fill(this.axis, ticks.map(tickLabel));
    fill(this.empty, values.length ? "" : samples.length ? this.none : "No data yet");
    fill(this.summary, this.lines.map((line, at) => `${line.label}: ${this.range(series[at])}`).join("; "));
  }

  /** Sets the range of the values that are shown; returns the number of rows of the grid. */
  scale(values) {
    if (!this.logarithmic) {
      this.low = 0;
      this.high = this.top || round(Math.max(0, ...values, this.limit()), this.base) || 1;
      return 2;
    }
    this.low = values.length ? 10 ** Math.floor(Math.log10(Math.min(...values))) : 1e-4;
    this.high = values.length ? 10 ** Math.ceil(Math.log10(Math.max(...values)) + 1e-9) : 1e-2;
    return Math.round(Math.log10(this.high / this.low));
  }

  y(value) {
    const part = this.logarithmic ? Math.log(value / this.low) / Math.log(this.high / this.low) : value / this.high;
    return HEIGHT * (1 - Math.max(0, Math.min(1, part)));
  }

  /** The points of a line, in pieces between the gaps in its data. */
  runs(of) {
    const runs = [];
    let before = -Infinity;
    for (const sample of this.group.samples.filter((each) => of(each) !== null)) {
      if (sample.at_ms - before > GAP_MS) runs.push([]);
      runs.at(-1).push([(WIDTH * this.group.part(sample.at_ms)).toFixed(1), this.y(of(sample)).toFixed(1)]);
      before = sample.at_ms;
    }
    return runs;
  }

  /** What a line shows, for those who cannot see it. */
  range(values) {
    return values.length ? `${this.format(Math.min(...values))} to ${this.format(Math.max(...values))}` : "no data";
  }

  /** Shows the figures of a sample, if there is one; `cursorMs` is null for the present. */
  show(sample, cursorMs, events) {
    this.cursor.setAttribute("d", cursorMs === null ? "" : `M${(WIDTH * this.group.part(cursorMs)).toFixed(1)} 0V${HEIGHT}`);
    const source = sample?.nodes < this.group.nodes && `${sample.nodes} of ${this.group.nodes} nodes`;
    fill(this.when, [source, cursorMs !== null && clock(cursorMs)].filter(Boolean).join(" at "));
    fill(this.ofLimit, this.limit() ? `of ${this.format(this.limit())}` : "");
    this.lines.forEach((line, at) => {
      const value = sample ? line.of(sample) : null;
      fill(this.figures[at], this.format(value));
      this.figures[at].classList.toggle("quiet", value === null || value === line.quietAt);
    });
    this.tip.hidden = !events.length;
    fill(this.tip, events.map((each) => element("li", {}, element("span", { class: "quiet" }, clock(each.wall_ms)), ` ${each.text}`)));
  }
}

/** A sample of a line or shading, with its meaning. */
function legendEntry(className, path, meaning) {
  const sample = shape("svg", { width: 14, height: 14, "aria-hidden": "true" }, shape("path", { class: className, d: path }));
  return element("li", {}, sample, meaning);
}

/** A clock time below the axis. Those near an end are moved inwards. */
function tickLabel({ part, text }) {
  const label = element("span", {}, text);
  label.style.left = `${100 * part}%`;
  label.style.translate = part < 0.08 ? "0" : part > 0.95 ? "-75%" : "-50%";
  return label;
}

/** The next number of the form 1, 2 or 5 times a power of ten, or the next power of two. */
function round(value, base) {
  if (!value) return 0;
  if (base === 2) return 2 ** Math.ceil(Math.log2(value) - 0.001);
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((each) => each * power).find((each) => each >= value * 0.999);
}
