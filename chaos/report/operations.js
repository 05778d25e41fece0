/* Shapes of operations. The action is the shape, and the outcome is the colour:

   get      a thin bar in the middle       ok       blue for reads, green for writes
   set      a tall bar                     failed   red, with a cross
   delete   two stripes with a gap         unknown  a red outline, with a cross
   touch    a stripe at the bottom
   expire   a thin stripe above it
   add      a bar that begins at the top
   replace  a stripe above a bar
   incr     three thin stripes
*/

const STRIPES = {
  get: [[4, 4]],
  set: [[0, 11]],
  delete: [[0, 4], [7, 4]],
  touch: [[7, 4]],
  expire: [[3, 2], [7, 4]],
  add: [[0, 7]],
  replace: [[0, 2], [4, 7]],
  incr: [[0, 2], [4, 2], [8, 2]],
};
const BAR = 12; // pixels of a bar; stripes above are offsets and heights in it
const WORDS = 10; // pixels above a bar for what it says
const LANE = WORDS + BAR;
const LABEL_MIN = 34; // pixels from which on a bar says what it is
const LABEL_CUT = 14; // characters from which on a part of a value is worth to be shown

/** The rectangles of an operation as path data. */
function stripes(action, x0, x1, y) {
  const width = (x1 - x0).toFixed(1);
  return STRIPES[action].map(([top, height]) =>
    `M${x0.toFixed(1)} ${y + top}h${width}v${height}h-${width}z`).join("");
}

/** Where it is drawn: wide enough to be seen, and wider if it did not succeed. */
function extent(operation, x0, x1) {
  return [x0, Math.max(x1, x0 + (operation.outcome === "ok" ? 2.5 : 6))];
}

/** A cross above the end of a bar, so that a failure does not depend on colour alone. */
function cross(x1, y) {
  return `M${(x1 - 6).toFixed(1)} ${y - 8}l6 6m0 -6l-6 6`;
}

/** The elements of one operation alone. */
function operationShape(operation, x0, x1, y) {
  const [from, until] = extent(operation, x0, x1);
  return [svg("path", {
    class: `operation ${operation.action} ${operation.outcome}`,
    d: stripes(operation.action, from, until, y),
  })];
}

/** Draw rows of operations and return where each one is, for the pointer.

   Operations that look alike share one path, and one that would cover the last of its kind adds
   nothing: thousands of operations stay a few hundred elements. */
function drawOperations(pen, rows) {
  for (const row of rows) {
    const height = row.lanes * LANE + 4;
    pen.label(row.name, row.lanes * LANE);
    pen.band(height);
    drawOperationRow(pen, row);
    pen.y += height;
  }
}

function drawOperationRow(pen, row) {
  const paths = new Map(); // class -> path data
  const covered = new Map(); // class and lane -> right edge so far
  const extend = (kind, d) => paths.set(kind, (paths.get(kind) || "") + d);
  const extras = [];
  for (const { operation, lane } of row.placed) {
    const end_s = operation.complete_s === null ? view.until : operation.complete_s;
    const y = pen.y + lane * LANE + WORDS + 1;
    const [x0, x1] = extent(operation, pen.x(operation.invoke_s), pen.x(end_s)).map(pen.inside);
    pen.hits.push({ x0, x1, y0: y - 2, y1: y + BAR, operation });
    extras.push(...remarks(operation, x0, x1, y));
    const kind = `operation ${operation.action} ${operation.outcome}`;
    const place = `${kind}${lane}`;
    if (x1 <= covered.get(place)) continue;
    covered.set(place, x1);
    extend(kind, stripes(operation.action, x0, x1, y));
    if (operation.outcome !== "ok") extend("outcome-sign", cross(x1, y));
  }
  const failuresOnTop = [...paths].sort(([one], [other]) => other.endsWith(" ok") - one.endsWith(" ok"));
  for (const [kind, d] of failuresOnTop) pen.add(svg("path", { class: kind, d }));
  pen.add(...extras);
}

/** What stands on top of a bar: its words, a mark if a violation names it, the selection. */
function remarks(operation, x0, x1, y) {
  const found = [];
  if (x1 - x0 > LABEL_MIN) found.push(barLabel(operation, x0, x1, y));
  const frame = { x: x0 - 2, y: y - 2, width: x1 - x0 + 4, height: BAR + 3, rx: 2 };
  if (accused.has(operation.number)) {
    found.push(svg("rect", { class: "accused", ...frame }),
      svg("path", { class: "flag", d: `M${x0 - 4} ${y - 8}h8l-4 6z` }));
  }
  if (view.selected && view.selected.number === operation.number) {
    found.push(svg("rect", { class: "selected", ...frame }));
  }
  return found;
}

/** The words above a bar, right of a flag: what there is room for, and no stump of a value. */
function barLabel(operation, x0, x1, y) {
  const left = x0 + (accused.has(operation.number) ? 6 : 0);
  const right = x1 - (operation.outcome === "ok" ? 0 : 8); // room for the cross
  const chars = Math.floor((right - left) / 6);
  const whole = phrase(operation);
  const words = whole.length <= chars || chars >= LABEL_CUT ? short(whole, chars) : nameOf(operation);
  return svg("text", { class: "bar-label", x: left, y: y - 2 }, words.length <= chars ? words : "");
}
