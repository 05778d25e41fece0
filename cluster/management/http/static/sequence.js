// One request on its way through all nodes, drawn from the Mermaid text of the node.

import { get } from "./api.js";
import { element, explained, fill, shape } from "./dom.js";
import { keyFrom, keyText, visible } from "./format.js";
import { Loader } from "./parts.js";

const TIMES = 100;
const HEAD_WIDTH = 130;
const SCALE_MIN = 0.58; // a diagram that is still too wide is scrolled
const ROW = 34;
const HEAD = 52;
const TERMS = [
  ["Columns", "The client, and the nodes that worked on its call."],
  ["Solid arrows", "Requests, at the time when they arrived. A cross marks a lost message."],
  ["Dashed arrows", "Answers, at the time when they arrived. Red ones are failures."],
  ["Dots", "Steps within a node or client."],
  ["Times", "Time since the call began. For solid arrows between nodes, it includes any clock skew."],
];

export class SequencePage {
  /** `chain` is the id of a request; without it, `key` is read. */
  constructor(chain = "", key = "") {
    this.drawing = element("div", { class: "sequence card", tabindex: "0", role: "region", "aria-label": "Sequence diagram" });
    this.steps = element("ol", { class: "for-readers" });
    this.silent = element("p", { class: "quiet" });
    this.why = element("p", { class: "why" });
    this.title = element("h2", {}, chain ? `Request ${chain}` : `A read of ${keyText(keyFrom(key))}`);
    const content = element("div", {}, this.silent, this.why, this.drawing, this.steps, explained("How to read this", TERMS));
    this.loader = new Loader(content, () => this.load(chain, key));
    const back = chain ? element("a", { href: "#/requests" }, "← Requests") : element("a", { href: `#/keys/${encodeURIComponent(key)}` }, "← Keys");
    this.root = element("div", {}, element("p", {}, back), element("div", { class: "page-head" }, this.title), this.loader.root);
  }

  update() {
    this.loading ??= this.loader.load();
  }

  async load(chain, key) {
    const body = await get("/actors/sequence", chain ? { chain: /^[\da-f]{1,16}$/.test(chain) ? `0x${chain}` : chain } : { key_b64: key });
    const { participants, steps } = parse(body.mermaid);
    fill(this.silent, body.silent.length ? `${body.silent.join(", ")} did not answer.` : "");
    fill(this.why, body.why ? `This call ${body.reason ? "failed: " : ""}${visible(body.why)}.` : steps.length ? "The end of this call is not recorded." : "");
    if (!steps.length) {
      fill(this.drawing, "The trace of this request is no longer in memory. Start the nodes with --trace to keep traces in files.");
      return;
    }
    fill(this.drawing, draw(participants, steps));
    fill(this.steps, steps.map((step) => element("li", {}, step.to === undefined ? step.text : `${nameOf(participants, step.from)} to ${nameOf(participants, step.to)}: ${step.text}`)));
  }
}

/** Reads the part of Mermaid that nodes write. */
function parse(lines) {
  const participants = [];
  const steps = [];
  for (const line of lines.map((each) => each.trim())) {
    let found;
    if ((found = line.match(/^participant (\w+) as (.*)$/))) participants.push({ id: found[1], name: decoded(found[2]) });
    else if ((found = line.match(/^Note over (\w+): (.*)$/))) steps.push({ from: found[1], text: decoded(found[2]) });
    else if ((found = line.match(/^(\w+?)(-->>|->>|--x|-x)(\w+): (.*)$/))) steps.push({ from: found[1], sign: found[2], to: found[3], text: decoded(found[4]) });
  }
  return { participants, steps };
}

/** Mermaid writes special characters as codes: `#47;`. */
function decoded(text) {
  return text.replace(/#(\d+);/g, (_, code) => String.fromCodePoint(Number(code)));
}

function nameOf(participants, id) {
  const found = participants.find((each) => each.id === id);
  return found ? found.name : id;
}

function draw(participants, steps) {
  const column = window.innerWidth < 740 ? 170 : 240;
  const x = new Map(participants.map((each, at) => [each.id, TIMES + HEAD_WIDTH / 4 + column * at]));
  const [width, height] = [Math.max(...x.values()) + column, HEAD + ROW * (steps.length + 0.6)];
  const parts = participants.map((each) =>
    shape(
      "g",
      {},
      shape("line", { class: "life", x1: x.get(each.id), x2: x.get(each.id), y1: HEAD - 8, y2: height }),
      shape("rect", { x: x.get(each.id) - HEAD_WIDTH / 2, y: 1, width: HEAD_WIDTH, height: HEAD - 9, rx: 6 }),
      shape("text", { class: "node", x: x.get(each.id), y: 27 }, each.name),
    ),
  );
  steps.forEach((step, at) => parts.push(drawStep(step, x, HEAD + ROW * (at + 0.8))));
  const svg = shape("svg", { width, viewBox: `0 0 ${width} ${height}`, "aria-hidden": "true" }, ...parts);
  svg.style.minWidth = `${SCALE_MIN * width}px`;
  return svg;
}

function drawStep(step, x, y) {
  const [, time = "", text] = step.text.match(/^(?:([+-][\d.]+ ms) )?(.*)$/);
  const when = shape("text", { class: "time", x: TIMES - 8, y: y + 4 }, time);
  const from = x.get(step.from);
  if (step.to === undefined) {
    return shape("g", {}, when, shape("circle", { cx: from, cy: y, r: 3 }), shape("text", { class: "told quiet", x: from + 9, y: y + 4 }, text));
  }
  const to = x.get(step.to);
  const side = to > from ? 1 : -1;
  const isLost = step.sign.endsWith("x");
  const isAnswer = step.sign.startsWith("--");
  const head = isLost ? `M${to - 5} ${y - 5}l10 10m0 -10l-10 10` : `M${to - 8 * side} ${y - 4}L${to} ${y}L${to - 8 * side} ${y + 4}`;
  const label = text.replace(/^(gets|has the) /, "");
  return shape(
    "g",
    { class: isLost || (isAnswer && /: (?!ok)/.test(text)) ? "failed" : isAnswer ? "answer" : "" },
    when,
    shape("path", { class: isAnswer ? "arrow dashed" : "arrow", d: `M${from} ${y}H${to}` }),
    shape("path", { class: "arrow", d: head }),
    shape("text", { class: "told", x: from + 10 * side, y: y - 7, "text-anchor": side > 0 ? "start" : "end" }, label),
  );
}
