/* Messages between nodes in a window of time, as a sequence diagram; time runs downwards. */

const FRAMES_MAX = 150; // arrows drawn at once
const STEP = 26; // pixels of a frame
const TIMES = 118; // pixels of the column of times
const COLUMN_MIN = 84;
const flows = objects(data.flows);
const lastFlow_s = flows.length ? flows[flows.length - 1].at_s : duration_s;

const sight = { from: 0, until: 0, chains: [], words: "", links: "" }; // what is shown

/** What can be chosen: the spans around violations, the last second, the span of the timeline. */
function windows() {
  const around = data.violations.map((violation, place) => ({
    words: `V${place + 1}: ${violation.property} at ${seconds(violation.at_s)}`,
    ...spanOf(violation), chains: violation.chains.filter(hasFlows),
  }));
  const last = { words: "the last second", from: lastFlow_s - 1, until: lastFlow_s, chains: [] };
  return [...around, last];
}

const hasFlows = (chain) => flows.some((flow) => flow.chains.includes(chain));

function drawMessages() {
  const section = document.getElementById("messages");
  section.append(el("h2", { id: "messages-title" }, "Messages"));
  if (!flows.length) {
    section.append(el("p", {}, "This run kept no messages."));
    return;
  }
  section.append(flowControls(), el("div", { id: "sequence" }),
    el("div", { id: "frame", "aria-live": "polite" }), leftOut("messages") || "");
  Object.assign(sight, windows()[0]);
  watchers.push(() => { if (section.clientWidth !== sight.width) drawSequence(); });
  drawSequence();
}

/** Show another span, other chains. */
function see(what) {
  Object.assign(sight, what);
  drawSequence();
}

function showMessagesOf(place, scroll = true) {
  if (!flows.length) return;
  see({ ...windows()[place] });
  if (scroll) document.getElementById("messages").scrollIntoView();
}

function showMessagesOfChain(operation) {
  const own = flows.filter((flow) => flow.chains.includes(operation.chain));
  const ends = own.map((flow) => flow.at_s);
  const until = Math.max(operation.complete_s || operation.invoke_s, ...ends);
  const words = isTransaction(operation) ? `T${-operation.number}` : `operation ${operation.number}`;
  const chains = isTransaction(operation) ? [] : [operation.chain]; // a batch carries no chains
  see({ words, from: operation.invoke_s - 0.001, until: until + 0.001, chains });
  document.getElementById("messages").scrollIntoView();
}

/* ---- controls ---- */

function flowControls() {
  const spans = windows();
  const pick = el("select", { id: "flow-window", onchange: () => pickWindow(pick.value, spans) },
    spans.map(({ words }, place) => el("option", { value: place }, words)),
    el("option", { value: "timeline" }, "what the timeline shows"),
    el("option", { value: "own" }, "another span"));
  const typed = (name) => (event) => see({ [name]: Number(event.target.value), words: "" });
  const number = (id, name) => el("label", {}, `${name} `,
    el("input", { id, type: "number", step: "any", onchange: typed(name) }), " s");
  const chain = el("input", { id: "flow-chain", type: "text", size: 18, list: "flow-chains",
    placeholder: "all", spellcheck: "false",
    onchange: () => see({ chains: chain.value.split(/[\s,]+/).filter(Boolean) }) });
  const move = (words, label, share) => el("button", { type: "button", title: label,
    "aria-label": label, onclick: () => moveSight(share) }, words);
  return el("div", { class: "controls" },
    el("label", {}, "window ", pick), number("flow-from", "from"), number("flow-until", "until"),
    el("span", { class: "buttons" }, move("◀", "earlier", -0.8), move("▶", "later", 0.8)),
    el("label", {}, "chain ", chain), el("datalist", { id: "flow-chains" }),
    el("button", { type: "button", onclick: () => see({ chains: [] }) }, "all chains"));
}

function pickWindow(value, spans) {
  if (value === "timeline") see({ from: view.from, until: view.until, chains: [], words: value });
  else if (value !== "own") see({ ...spans[Number(value)] });
}

function moveSight(share) {
  const step_s = (sight.until - sight.from) * share;
  see({ from: sight.from + step_s, until: sight.until + step_s, words: "" });
}

/** Make the controls say what is shown. */
function tellControls(inWindow) {
  const digits = (value) => value.toFixed(4);
  document.getElementById("flow-from").value = digits(sight.from);
  document.getElementById("flow-until").value = digits(sight.until);
  document.getElementById("flow-chain").value = sight.chains.join(" ");
  const known = windows().findIndex(({ words }) => words === sight.words);
  const other = sight.words === "timeline" ? "timeline" : "own";
  document.getElementById("flow-window").value = known < 0 ? other : String(known);
  const chains = [...new Set(inWindow.flatMap((flow) => flow.chains))].slice(0, 200);
  document.getElementById("flow-chains").replaceChildren(
    ...chains.map((chain) => el("option", { value: chain })));
}

/* ---- the diagram ---- */

function drawSequence() {
  const inWindow = flows.filter((flow) => flow.at_s >= sight.from && flow.at_s <= sight.until);
  const chosen = sight.chains.length
    ? inWindow.filter((flow) => flow.chains.some((chain) => sight.chains.includes(chain)))
    : inWindow;
  const shown = chosen.slice(0, FRAMES_MAX);
  const box = document.getElementById("sequence");
  sight.width = document.getElementById("messages").clientWidth;
  tellControls(inWindow);
  document.getElementById("frame").replaceChildren();
  const count = `${plural(chosen.length, "frame")} of ${inWindow.length} in this window`
    + (chosen.length > shown.length ? `; the first ${shown.length} are drawn, a shorter or `
      + "later window shows others" : "");
  box.replaceChildren(el("p", { class: "note" }, `${count}. Times show when a frame arrived or was lost.`));
  box.append(shown.length ? sequence(shown) : el("p", {},
    "A report keeps only the frames of failed calls, around violations, and of the last second."));
}

/** Where the line of each participant stands. */
function columns(shown) {
  const names = [...new Set(shown.flatMap((flow) => [flow.source, flow.target]))].sort(byName);
  const room = sight.width - TIMES - CHAIN_COLUMN - 72; // card, box and scroll bar
  const step = Math.max(COLUMN_MIN, Math.min(220, room / names.length));
  const places = new Map(names.map((name, place) => [name, TIMES + step * (place + 0.5)]));
  return { names, places, width: TIMES + step * names.length + CHAIN_COLUMN };
}

function sequence(shown) {
  const { names, places, width } = columns(shown);
  const height = shown.length * STEP + 12;
  const heads = svg("svg", { class: "heads", width, height: 28, viewBox: `0 0 ${width} 28` },
    svg("text", { class: "tick", x: 0, y: 18 }, "time, since the last"),
    names.map((name) => svg("g", {},
      svg("rect", { class: "head-box", x: places.get(name) - 32, y: 4, width: 64, height: 22, rx: 4 }),
      svg("text", { class: "head-name", x: places.get(name), y: 19, "text-anchor": "middle" }, name))),
    svg("text", { class: "tick", x: width, y: 18, "text-anchor": "end" }, "chain"));
  const root = svg("svg", { class: "sequence", width, height,
    viewBox: `0 0 ${width} ${height}`, tabindex: "0", role: "application",
    "aria-label": "Messages in order of time. Up and down go through them.",
    onkeydown: (event) => walk(event, root, shown) },
    names.map((name) => svg("line", { class: "life", x1: places.get(name), x2: places.get(name),
      y1: 0, y2: height })));
  shown.forEach((flow, line) =>
    root.append(frameRow(flow, shown[line - 1], line, places, width, root)));
  return el("div", { class: "scroll tall" }, heads, root);
}

/** One frame: time, arrow with the types, and the chain. */
function frameRow(flow, before, line, places, width, root) {
  const y = line * STEP + 20;
  const gap_s = before ? flow.at_s - before.at_s : 0;
  const since = gap_s > 0 ? `+${milliseconds(gap_s)}` : "";
  const choose = () => chooseFrame(root, line, flow);
  return svg("g", { class: flow.lost ? "frame lost" : "frame", onclick: choose },
    svg("rect", { class: "frame-ground", x: 0, y: y - 16, width, height: STEP - 2 }),
    svg("text", { class: "tick", x: 0, y }, flow.at_s.toFixed(4)),
    svg("text", { class: "tick faint", x: 56, y }, since),
    arrow(flow, places.get(flow.source), places.get(flow.target), y),
    svg("text", { class: "chain", x: width, y, "text-anchor": "end" }, chainWords(flow)));
}

/** A lost frame ends half way, crossed out, and says why. */
function arrow(flow, from, to, y) {
  const self = from === to;
  const whole = self ? from + 60 : to;
  const end = flow.lost ? from + (whole - from) * 0.55 : whole;
  const room = Math.max(60, Math.abs(whole - from)) - 12;
  const words = short(frameWords(flow), Math.floor(room / 5.8));
  return svg("g", {},
    svg("text", { class: "frame-name", x: (from + whole) / 2, y: y - (flow.lost ? 8 : 6),
      "text-anchor": "middle" }, words),
    svg("line", { class: "arrow", x1: from, x2: end, y1: y, y2: y,
      "marker-end": flow.lost ? "url(#tip-lost)" : "url(#tip)" }));
}

/** "2 Put, Ack"; of a lost frame the reason first, because it matters most. */
function frameWords(flow) {
  const counts = new Map();
  for (const type of flow.types) counts.set(type, (counts.get(type) || 0) + 1);
  const types = [...counts].map(([type, count]) => (count > 1 ? `${count} ${type}` : type)).join(", ");
  return flow.lost ? `${flow.lost}: ${types}` : types;
}

function chainWords(flow) {
  if (!flow.chains.length) return "";
  const wanted = flow.chains.find((chain) => sight.chains.includes(chain)) || flow.chains[0];
  const rest = flow.chains.length - 1;
  return wanted + (rest ? ` +${rest}` : "");
}

function walk(event, root, shown) {
  const move = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!move) return;
  event.preventDefault();
  const line = Math.max(0, Math.min(shown.length - 1, (root.chosen ?? -1) + move));
  chooseFrame(root, line, shown[line]);
}

/** Show all fields of a frame below the diagram, with a way to its chains. */
function chooseFrame(root, line, flow) {
  const rows = root.querySelectorAll(".frame");
  if (root.chosen !== undefined) rows[root.chosen].classList.remove("chosen");
  root.chosen = line;
  rows[line].classList.add("chosen");
  rows[line].scrollIntoView({ block: "nearest" });
  document.getElementById("frame").replaceChildren(
    facts([["frame", `${flow.source} to ${flow.target}`], ["at", seconds(flow.at_s, 0.01)],
      ["lost", flow.lost], ["size", plural(flow.size_bytes, "byte")],
      ["messages", flow.types.join(", ")], ["chains", flow.chains.join(" ")]]),
    el("p", {}, flow.chains.slice(0, 6).map((chain) => el("button",
      { type: "button", onclick: () => see({ chains: [chain] }) }, `only chain ${chain}`))));
}
