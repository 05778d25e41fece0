/* The small picture of the whole run above the big one; dragging over it chooses what is shown.
   It has the same margins, so that a run that is shown as a whole stands below itself. */

const OVERVIEW = 64; // pixels high

/** Where the run begins, and how wide it is. */
function overviewSpan(width) {
  return [marginLeft(width), width - marginLeft(width) - PAD_RIGHT];
}

function drawOverview(root, width) {
  const [left, wide] = overviewSpan(width);
  const x = (at_s) => left + Math.min(1, Math.max(0, at_s / duration_s)) * wide;
  root.replaceChildren();
  root.setAttribute("width", width);
  root.setAttribute("height", OVERVIEW);
  root.setAttribute("viewBox", `0 0 ${width} ${OVERVIEW}`);
  root.append(
    svg("text", { class: "name", x: left - 8, y: OVERVIEW / 2 + 4, "text-anchor": "end" }, "run"),
    svg("rect", { class: "overview-ground", x: left, width: wide, height: OVERVIEW, rx: 3 }),
    ...activityPaths(x));
  for (const event of faultEvents) {
    root.append(svg("line", { class: "fault-line", x1: x(event.at_s), x2: x(endOf(event)),
      y1: OVERVIEW - 5, y2: OVERVIEW - 5 }));
  }
  for (const violation of data.violations) {
    const at = x(violation.at_s);
    root.append(svg("path", { class: "flag", d: `M${at - 5} 0h10l-5 9z` }),
      svg("line", { class: "moment", x1: at, x2: at, y1: 0, y2: OVERVIEW }));
  }
  const from = x(view.from);
  root.append(svg("rect", { class: "window", x: from, y: 1, rx: 3,
    width: Math.max(3, x(view.until) - from), height: OVERVIEW - 2 }));
}

/** Columns of how many operations ended when: the answered ones below, the others on top. */
function activityPaths(x) {
  const { width_s, ok, failed, unknown } = data.activity;
  const bad = failed.map((count, place) => count + unknown[place]);
  const top = Math.max(1, ...ok.map((count, place) => count + bad[place]));
  const high = OVERVIEW - 22;
  const column = (place, low, count) => {
    const [x0, x1] = [x(place * width_s), x((place + 1) * width_s)];
    const [y0, y1] = [low, low + count].map((sum) => OVERVIEW - 8 - (sum / top) * high);
    return count ? `M${x0} ${y0}H${x1}V${y1}H${x0}z` : "";
  };
  const path = (kind, counts, below) => svg("path",
    { class: kind, d: counts.map((count, place) => column(place, below[place], count)).join("") });
  return [path("activity-ok", ok, ok.map(() => 0)), path("activity-bad", bad, ok)];
}

/** Drag to choose a span; a click moves the span that is shown. */
function moveOverview(root) {
  let start = null;
  const time = (event) => {
    const box = root.getBoundingClientRect();
    const [left, wide] = overviewSpan(box.width);
    return ((event.clientX - box.left - left) / wide) * duration_s;
  };
  root.addEventListener("pointerdown", (event) => {
    start = time(event);
    root.setPointerCapture(event.pointerId);
  });
  root.addEventListener("pointermove", (event) => {
    if (start === null) return;
    const [from, until] = [start, time(event)].sort((one, other) => one - other);
    if (until - from > duration_s / 200) change({ from, until });
  });
  root.addEventListener("pointerup", (event) => {
    const at_s = time(event);
    const half = (view.until - view.from) / 2;
    if (Math.abs(at_s - start) <= duration_s / 200) change({ from: at_s - half, until: at_s + half });
    start = null;
  });
  root.addEventListener("pointercancel", () => { start = null; });
}
