/* The big timeline: what is drawn, from top to bottom. How it is moved stands in moves.js. */

const PAD_RIGHT = 14;
const BAND = 18; // pixels of a row of a fault or a member
const FAULT_ROWS_STILL = 24; // up to so many, every fault keeps its row, in sight or not
const FAULT_ROWS_MAX = 40;
const FLAG_ROOM = 30; // pixels that the flag of a violation needs with its number
const marginLeft = (width) => (width < 640 ? 74 : 112); // where names stand
const STATES = ["up", "starting", "paused", "crashed", "failed", "stopped",
  "unreachable"];

/** Draws from top to bottom and remembers where things are. */
class Pen {
  constructor(root, width) {
    this.root = root;
    this.width = width;
    this.left = marginLeft(width);
    this.right = width - PAD_RIGHT;
    this.y = 0;
    this.hits = []; // {x0, x1, y0, y1} with an `operation` or with `facts`
    this.striped = false;
    this.inside = (px) => Math.max(this.left - 2, Math.min(this.right + 2, px));
  }

  x(at_s) {
    return this.left + ((at_s - view.from) / (view.until - view.from)) * (this.right - this.left);
  }

  time(px) {
    return view.from + ((px - this.left) / (this.right - this.left)) * (view.until - view.from);
  }

  add(...elements) {
    this.root.append(...elements);
  }

  /** The name of a row, in the margin. */
  label(name, height) {
    const words = short(name, Math.floor((this.left - 8) / 6.4));
    this.add(svg("text", { class: "name", x: this.left - 8, y: this.y + Math.min(height, 26) / 2 + 6,
      "text-anchor": "end" }, words, svg("title", {}, name)));
  }

  /** The ground of a row; every other one is shaded. */
  band(height) {
    this.striped = !this.striped;
    if (!this.striped) return;
    this.root.prepend(svg("rect", { class: "band", x: this.left, y: this.y,
      width: this.right - this.left, height }));
  }

  /** A heading inside the drawing. */
  title(text) {
    this.y += 6;
    this.add(svg("text", { class: "heading", x: this.left, y: this.y + 11 }, text));
    this.y += 17;
    this.striped = false;
  }

  /** Whether a span of time touches what is shown. */
  shows(from_s, until_s) {
    return until_s >= view.from && from_s <= view.until;
  }
}

/** Draw everything; returns the pen, which knows where everything is. */
function drawPicture(root, width) {
  const pen = new Pen(root, width);
  root.replaceChildren();
  drawAxis(pen);
  drawMoments(pen);
  for (const [kind, name] of Object.entries(EVENT_ROWS)) drawEventRow(pen, kind, name);
  drawFaults(pen);
  drawMembers(pen);
  drawHistory(pen);
  drawGrid(pen);
  root.setAttribute("width", width);
  root.setAttribute("height", pen.y + 4);
  root.setAttribute("viewBox", `0 0 ${width} ${pen.y + 4}`);
  return pen;
}

/** Round moments for the axis, about one in 110 pixels. */
function ticks(pen) {
  const rough = ((view.until - view.from) * 110) / (pen.right - pen.left);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((factor) => factor * power >= rough) * power;
  const found = [];
  for (let place = Math.ceil(view.from / step); place * step <= view.until; place += 1) {
    found.push(place * step);
  }
  return found.map((at_s) => ({ at_s, words: seconds(at_s, step * 20) }));
}

function drawAxis(pen) {
  for (const { at_s, words } of ticks(pen)) {
    pen.add(svg("text", { class: "tick", x: pen.x(at_s), y: 12, "text-anchor": "middle" }, words));
  }
  pen.y = 18;
}

/** Lines through everything: thin ones for the ticks, strong ones for violations. */
function drawGrid(pen) {
  const line = (kind, at_s) => svg("line",
    { class: kind, x1: pen.x(at_s), x2: pen.x(at_s), y1: 16, y2: pen.y });
  pen.root.prepend(...ticks(pen).map(({ at_s }) => line("grid", at_s)));
  const seen = data.violations.filter(({ at_s }) => pen.shows(at_s, at_s));
  pen.add(...seen.map(({ at_s }) => line("moment", at_s)));
}

/** The row of violations: a flag each, with its number. */
function drawMoments(pen) {
  if (!data.violations.length) return;
  pen.label("violations", BAND);
  const places = data.violations.map(({ at_s }) => pen.x(at_s));
  data.violations.forEach((violation, place) => {
    if (!pen.shows(violation.at_s, violation.at_s)) return;
    const x = pen.x(violation.at_s);
    pen.hits.push({ x0: x - 8, x1: x + 8, y0: pen.y, y1: pen.y + BAND, violation,
      facts: [[`violation ${place + 1}`, violation.property], ["", violation.text]] });
    pen.add(svg("path", { class: "flag", d: `M${x - 5} ${pen.y + 3}h10l-5 9z` }));
    const crowded = places.some((other) => other !== x && other > x - 8 && other < x + FLAG_ROOM);
    if (crowded || places.indexOf(x) < place) return; // the pointer tells which it is
    pen.add(svg("text", { class: "flag-name", x: x + 7, y: pen.y + 12 }, `V${place + 1}`));
  });
  pen.y += BAND;
}

const endOf = (event) => (event.end_s === null ? duration_s : event.end_s);
const eventsOf = (kind) => data.events.filter((event) => event.kind === kind);

/** One row for all events of a kind that hardly overlap: phases of the run, changes of the ring. */
function drawEventRow(pen, kind, name) {
  const events = eventsOf(kind);
  if (!events.length) return;
  pen.label(name, BAND);
  for (const event of events) {
    if (pen.shows(event.at_s, endOf(event))) drawSpan(pen, event, kind);
  }
  pen.y += BAND;
}

/** A bar of an event with its text: inside, or to its left where there is no room to the right. */
function drawSpan(pen, event, kind, words = event.text) {
  const x0 = pen.inside(pen.x(event.at_s));
  const x1 = Math.max(x0 + 3, pen.inside(pen.x(endOf(event))));
  const fits = x1 - x0 > event.text.length * 6 + 10;
  const leftwards = !fits && x0 > pen.left + (pen.right - pen.left) * 0.7;
  const room = leftwards ? x0 - pen.left : pen.right - x0;
  pen.hits.push({ x0, x1, y0: pen.y, y1: pen.y + BAND, facts: [
    [event.kind, event.text], ["from", seconds(event.at_s, 0.1)],
    ["until", event.end_s === null ? "the end of the run" : seconds(event.end_s, 0.1)],
    ["subjects", event.subjects.join(", ")], ["frames hit", event.frames]] });
  pen.add(
    svg("rect", { class: kind, x: x0, y: pen.y + 2, width: x1 - x0, height: BAND - 4 }),
    svg("text", { class: "span-name", x: leftwards ? x0 - 5 : x0 + 5, y: pen.y + 13,
      "text-anchor": leftwards ? "end" : "start" }, short(words, Math.floor(room / 6))));
}

/** The band of faults, a row each. */
function drawFaults(pen) {
  const faults = faultEvents;
  if (!faults.length) return;
  pen.title("faults");
  const isInView = (fault) => pen.shows(fault.at_s, endOf(fault));
  const seen = faults.length <= FAULT_ROWS_STILL ? faults : faults.filter(isInView);
  for (const fault of seen.slice(0, FAULT_ROWS_MAX)) {
    pen.label(fault.subjects.join(" ") || fault.text.split(" ")[0], BAND);
    pen.band(BAND);
    if (isInView(fault)) drawSpan(pen, fault, "fault");
    else drawPointer(pen, fault);
    pen.y += BAND;
  }
  const rest = seen.slice(FAULT_ROWS_MAX);
  if (rest.length) {
    pen.label(`${rest.length} more`, BAND);
    for (const fault of rest) drawSpan(pen, fault, "fault", "");
    pen.y += BAND;
  }
  const outside = faults.length - seen.length;
  if (outside) pen.title(`and ${plural(outside, "fault")} at other times: zoom out`);
}

/** Names a fault that is before or after the time shown, at that edge. */
function drawPointer(pen, fault) {
  const isEarlier = fault.at_s < view.from;
  const words = short(`${fault.text}, at ${seconds(fault.at_s, 1)}`, Math.floor((pen.right - pen.left) / 6) - 3);
  pen.add(svg("text", { class: "span-name", x: isEarlier ? pen.left + 3 : pen.right - 3, y: pen.y + 13,
    "text-anchor": isEarlier ? "start" : "end" }, isEarlier ? `← ${words}` : `${words} →`));
}

/** The band of members, a row each, with their states. */
function drawMembers(pen) {
  const names = Object.keys(data.members).sort(byName);
  if (!names.length) return;
  pen.title("members");
  for (const name of names) {
    pen.label(name, BAND);
    pen.band(BAND);
    for (const span of data.members[name]) drawState(pen, name, span);
    pen.y += BAND;
  }
}

function drawState(pen, name, [from_s, until_s, state]) {
  if (!pen.shows(from_s, until_s)) return;
  const x0 = pen.inside(pen.x(from_s));
  const x1 = Math.max(x0 + 2, pen.inside(pen.x(until_s)));
  const kind = STATES.includes(state) ? state : "other";
  pen.hits.push({ x0, x1, y0: pen.y, y1: pen.y + BAND, facts: [
    [name, state], ["from", seconds(from_s, 0.1)], ["until", seconds(until_s, 0.1)]] });
  const height = kind === "up" ? 4 : BAND - 6;
  pen.add(svg("rect", { class: `state ${kind}`, x: x0, y: pen.y + (BAND - height) / 2,
    width: x1 - x0, height }));
  if (kind !== "up" && x1 - x0 > state.length * 6 + 8) {
    pen.add(svg("text", { class: "span-name", x: x0 + 5, y: pen.y + 13 }, state));
  }
}

/** The operations, a row each client or key. */
function drawHistory(pen) {
  const rows = operationRows();
  const chosen = new Set(rows.flatMap((row) => row.all)).size;
  pen.title(`operations by ${view.rows}`);
  drawOperations(pen, rows);
  const all = chosenOperations();
  if (!all.length) pen.title(operations.length ? "none passes the filters" : "none");
  else if (chosen < all.length) {
    pen.title(`and ${plural(all.length - chosen, "operation")} in further rows: use the filters`);
  }
}
