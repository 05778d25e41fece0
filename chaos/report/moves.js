/* The section of the timeline: its controls, and how pointer and keys move it. */

const DRAG_MIN = 4; // pixels; less is a click
const LISTED_MAX = 100; // operations in the list below the picture
const LISTED_OPEN = 20; // the list of a run with more operations begins folded
let pen = null; // of the last drawing: knows where everything is

function drawTimeline() {
  const whole = svg("svg", { class: "overview", "aria-hidden": "true" });
  const big = svg("svg", { class: "big", tabindex: "0", role: "application",
    "aria-label": "Timeline of faults, members and operations. Arrow keys move it, plus and minus "
      + "zoom, Home shows all, n and p go through the operations." });
  const frame = el("div", {}, whole, big);
  const section = document.getElementById("timeline");
  section.append(el("h2", { id: "timeline-title" }, "Timeline"), controls(), frame,
    el("p", { class: "note" }, "Drag to move; Ctrl and the wheel, or + and −, to zoom; drag over "
      + "the small picture to choose a span. Click an operation to keep its fields below."),
    legend(), leftOut("operations") || "", leftOut("events") || "",
    el("div", { id: "details", "aria-live": "polite" }),
    el("details", { open: operations.length <= LISTED_OPEN },
      el("summary", {}, "These operations as a list"), el("div", { id: "in-order" })));
  const draw = () => {
    drawOverview(whole, frame.clientWidth);
    pen = drawPicture(big, frame.clientWidth);
    drawDetails();
    drawInOrder();
  };
  watchers.push(draw);
  // Drawing changes the height of the frame: only another width is a reason to draw again.
  new ResizeObserver(() => { if (pen && pen.width !== frame.clientWidth) change({}); }).observe(frame);
  moveOverview(whole);
  movePicture(big);
}

/* ---- controls ---- */

/** A labelled choice that sets one field of the view. */
function choice(label, field, options) {
  const select = el("select", { onchange: () => change({ [field]: select.value }) },
    options.map(([value, words]) => el("option", { value }, words)));
  watchers.push(() => { select.value = view[field]; });
  return el("label", {}, `${label} `, select);
}

function controls() {
  const names = (of) => [...new Set(operations.flatMap(of))].sort(byName);
  const any = (of) => [["", "all"], ...names(of).map((name) => [name, name])];
  const button = (words, label, act) =>
    el("button", { type: "button", "aria-label": label, title: label, onclick: act }, words);
  return el("div", { class: "controls" },
    choice("rows", "rows", [["client", "per client"], ["key", "per key"]]),
    choice("client", "client", any((each) => each.client)),
    choice("key", "key", any(keysOf)),
    choice("outcome", "outcome", [["", "all"], ...["ok", "failed", "unknown"].map((w) => [w, w])]),
    el("span", { class: "buttons" },
      button("◀", "earlier", () => pan(-0.5)), button("▶", "later", () => pan(0.5)),
      button("+", "zoom in", () => zoom(0.5)), button("−", "zoom out", () => zoom(2)),
      button("all", "the whole run", () => change({ from: 0, until: duration_s }))));
}

function legend() {
  const sample = (action, outcome, words) => el("span", {},
    svg("svg", { width: 34, height: BAR, "aria-hidden": "true" },
      ...operationShape({ action, outcome }, 1, 30, 0)), ` ${words} `);
  const actions = new Map(operations.map((each) => [nameOf(each), each.action]));
  return el("p", { class: "legend" },
    [...actions.keys()].sort().map((name) => sample(actions.get(name), "ok", name)),
    sample("set", "failed", "failed"),
    sample("set", "unknown", "unknown, as after a timeout"),
    el("span", {}, svg("svg", { width: 16, height: BAR, "aria-hidden": "true" },
      svg("path", { class: "flag", d: "M3 2h10l-5 9z" })), " named by a violation"));
}

/* ---- details of the selected operation ---- */

function drawDetails() {
  const box = document.getElementById("details");
  const operation = view.selected;
  box.replaceChildren();
  if (!operation) return;
  const blame = (accused.get(operation.number) || []).map((number) => `V${number}`).join(", ");
  box.append(facts([...operationFacts(operation), ["named by", blame]]));
  if (!operation.chain) return;
  box.append(command(chainCommand(operation.chain)), tracesMissing() || "",
    flows.length ? el("button", { type: "button", onclick: () => showMessagesOfChain(operation) },
      "show the messages of this chain") : "");
}

/** The operations of the picture as a list: most are too short for their order to be seen there. */
function drawInOrder() {
  const shown = chosenOperations().filter(inSight);
  const caption = shown.length > LISTED_MAX
    ? `The first ${LISTED_MAX} of ${plural(shown.length, "operation")} in the picture: choose a key, or zoom in.`
    : "The operations in the picture, in the order of their start.";
  document.getElementById("in-order").replaceChildren(
    shown.length ? operationList(shown.slice(0, LISTED_MAX), caption) : "");
}

/* ---- pointer and keys ---- */

function movePicture(root) {
  let drag = null;
  const at = (event) => {
    const box = root.getBoundingClientRect();
    return [event.clientX - box.left, event.clientY - box.top];
  };
  root.addEventListener("pointerdown", (event) => {
    drag = { x: at(event)[0], from: view.from, until: view.until, moved: false };
    root.setPointerCapture(event.pointerId);
  });
  root.addEventListener("pointermove", (event) => {
    if (drag) dragTo(drag, at(event)[0]);
    else showTip(event, hitAt(...at(event)));
  });
  root.addEventListener("pointerup", (event) => {
    if (drag && !drag.moved) choose(hitAt(...at(event)));
    drag = null;
  });
  root.addEventListener("pointercancel", () => { drag = null; });
  root.addEventListener("pointerleave", hideTip);
  root.addEventListener("wheel", (event) => turnWheel(event, at(event)[0]), { passive: false });
  root.addEventListener("keydown", pressKey);
}

function dragTo(drag, x) {
  if (Math.abs(x - drag.x) >= DRAG_MIN) drag.moved = true;
  if (!drag.moved) return;
  hideTip();
  const shift = ((drag.x - x) / (pen.right - pen.left)) * (drag.until - drag.from);
  change({ from: drag.from + shift, until: drag.until + shift });
}

/** What is under a point; what was drawn last lies on top. */
function hitAt(x, y) {
  const inside = (hit) => x >= hit.x0 - 1 && x <= hit.x1 + 1 && y >= hit.y0 && y <= hit.y1;
  return pen.hits.findLast(inside);
}

function choose(hit) {
  if (hit && hit.violation) lookAt(hit.violation);
  else change({ selected: (hit && hit.operation) || null });
}

function showTip(event, hit) {
  if (!hit) { hideTip(); return; }
  const box = document.getElementById("tip-box");
  box.replaceChildren(facts(hit.operation ? operationFacts(hit.operation) : hit.facts));
  box.hidden = false;
  const left = Math.min(event.clientX + 14, window.innerWidth - box.offsetWidth - 8);
  const below = event.clientY + 16 + box.offsetHeight < window.innerHeight;
  box.style.left = `${Math.max(4, left)}px`;
  box.style.top = `${below ? event.clientY + 16 : Math.max(4, event.clientY - box.offsetHeight - 12)}px`;
}

function hideTip() {
  document.getElementById("tip-box").hidden = true;
}

/** The wheel alone scrolls the page, as everywhere. */
function turnWheel(event, x) {
  const sideways = event.shiftKey ? event.deltaY || event.deltaX : event.deltaX;
  if (event.ctrlKey || event.metaKey) zoom(event.deltaY > 0 ? 1.25 : 0.8, pen.time(x));
  else if (Math.abs(sideways) > Math.abs(event.shiftKey ? 0 : event.deltaY)) pan(sideways / 1000);
  else return;
  event.preventDefault();
}

function pressKey(event) {
  const acts = {
    ArrowLeft: () => pan(-0.2), ArrowRight: () => pan(0.2), "+": () => zoom(0.5),
    "=": () => zoom(0.5), "-": () => zoom(2), Home: () => change({ from: 0, until: duration_s }),
    n: () => step(1), p: () => step(-1), Escape: () => change({ selected: null }),
  };
  const act = acts[event.key];
  if (!act || event.altKey || event.ctrlKey || event.metaKey) return;
  act();
  event.preventDefault();
}

/** Select the next or the previous operation, and keep it on the screen. */
function step(direction) {
  const list = chosenOperations();
  const first = () => list.findIndex((each) => each.invoke_s >= view.from);
  const known = view.selected ? list.findIndex((each) => each.number === view.selected.number) : -1;
  const operation = list[known < 0 ? first() : known + direction];
  if (!operation) return;
  const half = (view.until - view.from) / 2;
  const outside = operation.invoke_s < view.from || operation.invoke_s > view.until;
  change({ selected: operation, ...(outside
    ? { from: operation.invoke_s - half, until: operation.invoke_s + half } : {}) });
}
