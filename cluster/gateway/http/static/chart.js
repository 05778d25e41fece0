// Curves of the last ten minutes, as SVG.

import { element, fill, shape } from "./dom.js";
import { clock } from "./format.js";

const WIDTH = 600;
const HEIGHT = 120;
const SPAN_MS = 600000;
const GAP_MS = 12000;

/**
 * One chart: `lines` are { label, of: (sample) => number or null, class }.
 *
 * `format` shows a value, `limit(sample)` is a line of its own, `logarithmic` is for latencies.
 */
export class Chart {
  constructor(title, lines, { format, limit = () => null, logarithmic = false, top = 0, base = 10 }) {
    Object.assign(this, { lines, format, limit, logarithmic, top, base });
    this.samples = [];
    this.paths = lines.map((line) => shape("path", { class: `curve ${line.class ?? ""}` }));
    this.limitPath = shape("path", { class: "limit" });
    this.grid = shape("path", { class: "grid" });
    this.cursor = shape("path", { class: "cursor" });
    this.svg = shape(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      this.grid,
      this.limitPath,
      ...this.paths,
      this.cursor,
    );
    this.figures = lines.map((line) => element("strong", { class: line.class ?? "" }, ""));
    this.ofLimit = element("span", { class: "limit" });
    this.highest = element("span");
    this.lowest = element("span");
    this.when = element("span", { class: "when" }, "now");
    const legend = lines.map((line, at) =>
      element("span", { class: "value" }, this.figures[at], lines.length > 1 ? ` ${line.label}` : ""),
    );
    this.summary = element("p", { class: "for-readers" });
    this.root = element(
      "figure",
      { class: "chart" },
      element("figcaption", {}, element("span", {}, title), this.when),
      element("p", { class: "values" }, ...legend, this.ofLimit),
      element(
        "div",
        { class: "plot", on: { pointermove: (event) => this.point(event), pointerleave: () => this.leave() } },
        this.svg,
        element("p", { class: "scale", "aria-hidden": "true" }, this.highest, this.lowest),
      ),
      element("p", { class: "axis", "aria-hidden": "true" }, element("span", {}, "10 min ago"), element("span", {}, "now")),
      this.summary,
    );
  }

  update(samples, endMs) {
    this.samples = samples;
    this.endMs = endMs;
    const values = this.lines.flatMap((line) => samples.map(line.of)).filter((each) => each !== null);
    const limits = samples.map(this.limit).filter(Boolean);
    this.scale(values, limits);
    this.lines.forEach((line, at) => this.paths[at].setAttribute("d", this.path(line.of)));
    this.limitPath.setAttribute("d", limits.length ? this.path((each) => this.limit(each) || null) : "");
    fill(this.highest, values.length ? this.format(this.high) : "");
    fill(this.lowest, values.length ? this.format(this.low) : "");
    if (!this.pointed) this.show(samples.at(-1), "now");
    this.summarize();
  }

  scale(values, limits) {
    if (this.logarithmic) {
      const [least, most] = [Math.min(...values), Math.max(...values)];
      this.low = values.length ? 10 ** Math.floor(Math.log10(least)) : 1e-4;
      this.high = values.length ? 10 ** Math.ceil(Math.log10(most) + 1e-9) : 1e-1;
    } else {
      this.low = 0;
      this.high = this.top || round(Math.max(0, ...values, ...limits), this.base) || 1;
    }
    const steps = this.logarithmic ? Math.round(Math.log10(this.high / this.low)) : 2;
    const rows = Array.from({ length: steps + 1 }, (_, at) => (HEIGHT * at) / steps);
    this.grid.setAttribute("d", rows.map((y) => `M0 ${y}H${WIDTH}`).join(""));
  }

  x(sample) {
    return WIDTH * (1 - (this.endMs - sample.at_ms) / SPAN_MS);
  }

  y(value) {
    const part = this.logarithmic
      ? Math.log(value / this.low) / Math.log(this.high / this.low)
      : (value - this.low) / (this.high - this.low);
    return HEIGHT * (1 - Math.max(0, Math.min(1, part)));
  }

  path(of) {
    let path = "";
    let before = -Infinity;
    for (const sample of this.samples) {
      const value = of(sample);
      if (value === null || this.x(sample) < 0) continue;
      const step = sample.at_ms - before > GAP_MS ? "M" : "L";
      path += `${step}${this.x(sample).toFixed(1)} ${this.y(value).toFixed(1)}`;
      before = sample.at_ms;
    }
    return path;
  }

  point(event) {
    const box = this.svg.getBoundingClientRect();
    const at = (WIDTH * (event.clientX - box.left)) / box.width;
    const distance = (sample) => Math.abs(this.x(sample) - at);
    const nearest = this.samples.reduce((a, b) => (a && distance(a) <= distance(b) ? a : b), undefined);
    if (!nearest) return;
    this.pointed = true;
    this.cursor.setAttribute("d", `M${this.x(nearest).toFixed(1)} 0V${HEIGHT}`);
    this.show(nearest, clock(nearest.at_ms));
  }

  leave() {
    this.pointed = false;
    this.cursor.setAttribute("d", "");
    this.show(this.samples.at(-1), "now");
  }

  show(sample, when) {
    const limit = sample ? this.limit(sample) : 0;
    fill(this.when, when);
    fill(this.ofLimit, limit ? `of ${this.format(limit)}` : "");
    this.lines.forEach((line, at) => {
      const value = sample ? line.of(sample) : null;
      fill(this.figures[at], this.format(value));
      this.figures[at].classList.toggle("quiet", value === null || value === line.quietAt);
    });
  }

  /** What the curves show, for those who cannot see them. */
  summarize() {
    const texts = this.lines.map((line) => {
      const values = this.samples.map(line.of).filter((each) => each !== null);
      if (!values.length) return `${line.label}: no data`;
      const [low, high] = [Math.min(...values), Math.max(...values)];
      return `${line.label}: ${this.format(low)} to ${this.format(high)} in the last ten minutes`;
    });
    fill(this.summary, texts.join("; "));
  }
}

/** The next number of the form 1, 2 or 5 times a power of ten, or the next power of two. */
function round(value, base) {
  if (!value) return 0;
  if (base === 2) return 2 ** Math.ceil(Math.log2(value) - 0.001);
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((each) => each * power).find((each) => each >= value * 0.999);
}
