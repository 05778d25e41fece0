/* What the parts of the page share: the span of time on the screen, the filters, the selection. */

const SPAN_MIN_S = 0.0005;
const EVENT_ROWS = { phase: "phases", ring: "ring" }; // kinds of event with a row of their own
const faultEvents = data.events.filter((event) => !(event.kind in EVENT_ROWS)); // also of new kinds
const operations = objects(data.operations);
const duration_s = [...operations.map((each) => each.complete_s || each.invoke_s),
  ...data.events.map((event) => event.end_s || event.at_s)]
  .reduce((one, other) => Math.max(one, other), Math.max(SPAN_MIN_S, data.head.duration_s));

const view = {
  from: 0,
  until: duration_s,
  rows: "client", // what a row of operations is: "client" or "key"
  key: "",
  client: "",
  outcome: "",
  selected: null, // an operation
};
const CONTEXT_S = 0.4; // what the timeline shows before and after a violation, at least
const watchers = []; // functions that draw
let asked = false; // whether a drawing is on its way

/** Change what is shown, and draw again what depends on it. */
function change(what) {
  Object.assign(view, what);
  const span = Math.min(duration_s * 1.1, Math.max(SPAN_MIN_S, view.until - view.from));
  view.from = Math.max(-duration_s * 0.05, Math.min(view.from, duration_s * 1.05 - span));
  view.until = view.from + span;
  if (!asked) requestAnimationFrame(redraw);
  asked = true;
}

/** Once a frame, however often the view changed in it. */
function redraw() {
  asked = false;
  for (const draw of watchers) draw();
}

/** Zoom around a moment; a factor below 1 shows less time, in more detail. */
function zoom(factor, around_s = (view.from + view.until) / 2) {
  change({
    from: around_s - (around_s - view.from) * factor,
    until: around_s + (view.until - around_s) * factor,
  });
}

/** Move by a share of what is shown. */
function pan(share) {
  const step = (view.until - view.from) * share;
  change({ from: view.from + step, until: view.until + step });
}

/** The span of a violation with some air on both sides, at least `air_s`. */
function spanOf(violation, air_s = 0.02) {
  const shown = objects(violation.operations);
  const starts = shown.map((each) => each.invoke_s);
  const ends = shown.map((each) => (each.complete_s === null ? each.invoke_s : each.complete_s));
  const from = Math.min(violation.at_s, ...starts);
  const until = Math.max(violation.at_s, ...ends);
  const air = Math.max(air_s, (until - from) * 0.15);
  return { from: from - air, until: until + air };
}

/** Where a violation names a key but no operations: what happened to the key until then. */
function storyOf(violation) {
  const before = operations.filter((each) =>
    each.key === violation.key && each.invoke_s <= violation.at_s);
  const last_s = before.length ? before[before.length - 1].invoke_s : violation.at_s;
  return { from: last_s - STORY_S, until: violation.at_s + CONTEXT_S, key: violation.key };
}

/** Operations that pass the filters, in order of time. */
function chosenOperations() {
  return operations.filter((each) =>
    (!view.key || keysOf(each).includes(view.key)) &&
    (!view.client || each.client === view.client) &&
    (!view.outcome || each.outcome === view.outcome));
}

/** number of an operation -> numbers of the violations that name it, counted from 1. */
const accused = new Map();
data.violations.forEach((violation, place) => {
  for (const each of objects(violation.operations)) {
    accused.set(each.number, [...(accused.get(each.number) || []), place + 1]);
  }
});
