/* The top of the page: the verdict and its first reason. Further down: what was run. */

/** By verdict: the class of its colour, and a headline for the error that the run may have. */
const VERDICTS = {
  "held": ["well", ""],
  "violated": ["bad", "The scenario then ended with an error"],
  "not live": ["bad", "The run did not end"],
  "crashed": ["bad", "The run ended with a HyperCache error"],
  "failed": ["bad", "An assertion of the scenario did not hold, or its code raised an error"],
  "interrupted": ["warn", "The run was interrupted"],
  "usage": ["warn", "The scenario cannot be run as it is"],
};

function drawHead() {
  const head = data.head;
  const [level, headline] = VERDICTS[head.verdict];
  const others = data.whole.operations - head.transactions;
  const figures = [head.scenario, `seed ${head.seed}`, plural(head.nodes, "node"),
    `${head.duration_s.toFixed(1)} ${head.simulated ? "virtual" : "real"} seconds`,
    (others || !head.transactions) && plural(others, "operation"),
    head.transactions && plural(head.transactions, "transaction"),
    plural(head.faults, "fault")].filter(Boolean);
  fill(document.getElementById("summary"), { class: level }, [
    el("strong", { class: "verdict" }, head.verdict.toUpperCase()),
    figures.map((words) => el("span", {}, words))]);
  fill(document.getElementById("findings"), {},
    [violationFinding(), errorFinding(headline), notesFinding(), skippedFinding()]);
}

/** The first violation, which the timeline shows at the start. */
function violationFinding() {
  const [first] = data.violations;
  if (!first) return null;
  const others = data.whole.violations - 1;
  return el("li", { class: "wrong" },
    el("h2", {}, `V1 ${first.property}${first.key ? ` of ${first.key}` : ""}`),
    el("p", {}, `${first.text} `, el("a", { href: "#violations" },
      others ? `Details, and ${plural(others, "more violation")}` : "Details")));
}

function errorFinding(headline) {
  if (!data.head.error) return null;
  const [first, ...rest] = data.head.error.split("\n");
  return el("li", { class: "wrong" }, el("h2", {}, headline), el("p", {}, first), rest.length
    ? el("details", {}, el("summary", {}, plural(rest.length, "more line")), el("pre", {}, rest.join("\n")))
    : null);
}

/** What the search has found out, such as the random faults and the conflicting calls. */
function notesFinding() {
  return data.notes.length ? el("li", { class: "look" }, el("pre", {}, data.notes.join("\n"))) : null;
}

function skippedFinding() {
  if (!data.head.skipped.length) return null;
  const parts = data.head.skipped.join(" · ").split("`");
  return el("li", { class: "look" }, el("p", {}, el("strong", {}, "Not looked at: "),
    parts.map((part, place) => (place % 2 ? el("code", {}, part) : part))));
}

function drawRun() {
  const head = data.head;
  document.getElementById("run").append(el("h2", { id: "run-title" }, "Run"),
    operationTable(),
    facts([
      ["earlier calls, not kept", head.forgotten_calls ? head.forgotten_calls.toLocaleString("en") : ""],
      ["digest", head.digest],
    ]),
    head.command ? el("p", { class: "note" }, "This command repeats the run:") : "",
    head.command ? command(head.command) : "");
}

function operationTable() {
  const latency = (value) => (value === null ? "" : value);
  const rows = data.summary.map((row) =>
    [row.name, row.count, row.ok, row.failed, row.unknown, ...row.latency_ms.map(latency)]);
  return table(
    ["Operation", "Count", "Ok", "Failed", "Unknown", "p50 ms", "p90 ms", "p99 ms", "Max ms"], rows,
    "Latencies cover only answered operations, in "
      + `${data.head.simulated ? "virtual" : "real"} milliseconds.`);
}

/** A link to each part of the page that is shown. */
function drawLinks() {
  const titles = [...document.querySelectorAll("section:not([hidden]) > h2")];
  document.querySelector("nav").append(...titles.map((title) =>
    el("a", { href: `#${title.parentElement.id}` }, title.textContent)));
}
