/* The top of the page: verdict, what was run, and the figures of its operations. */

const VERDICTS = {
  "held": ["✓", "Every promise that was checked held."],
  "violated": ["✗", "A promise was broken: see the violations."],
  "not live": ["…", "Something that must succeed in the healed cluster did not."],
  "crashed": ["!", "The run ended with an error of its own."],
  "failed": ["✗", "An assertion of the scenario did not hold, or its code raised an error."],
  "usage": ["?", "The scenario cannot be run as it was asked for."],
};

function drawHead() {
  const head = data.head;
  const [sign, sentence] = VERDICTS[head.verdict] || ["?", ""];
  document.getElementById("head").append(
    el("div", { class: `verdict ${head.verdict.replace(" ", "-")}` },
      el("span", { class: "sign", "aria-hidden": "true" }, sign),
      el("div", {}, el("h1", {}, head.verdict, el("small", {}, ` ${head.scenario}`)),
        el("p", {}, sentence))),
    head.error ? el("pre", { class: "error" }, head.error) : "",
    facts([
      ["scenario", head.scenario],
      ["seed", head.seed],
      ["nodes", String(head.nodes)],
      [head.simulated ? "virtual duration" : "duration", seconds(head.duration_s)],
      ["operations", data.whole.operations.toLocaleString("en")],
      ["earlier calls, not kept", head.forgotten_calls ? head.forgotten_calls.toLocaleString("en") : ""],
      ["faults", head.faults.toLocaleString("en")],
      ["violations", data.whole.violations.toLocaleString("en")],
      ["digest", head.digest],
    ]),
    head.command ? el("p", { class: "label" }, "This repeats the run:") : "",
    head.command ? command(head.command) : "",
    operationTable(),
    jumpLinks());
}

function operationTable() {
  const latency = (value) => (value === null ? "" : value);
  const rows = data.summary.map((row) =>
    [row.name, row.count, row.ok, row.failed, row.unknown, ...row.latency_ms.map(latency)]);
  return table(
    ["operations", "all", "ok", "failed", "unknown", "p50 ms", "p90 ms", "p99 ms", "max ms"], rows,
    "Latencies are those of operations that were answered, in "
      + `${data.head.simulated ? "virtual" : "real"} milliseconds.`);
}

function jumpLinks() {
  const names = [["violations", "Violations"], ["calls", "Slow and failed"], ["timeline", "Time line"],
    ["messages", "Messages"], ["members", "Members"], ["counters", "Counters"]];
  return el("nav", { "aria-label": "parts of the page" },
    names.map(([id, name]) => el("a", { href: `#${id}` }, name)));
}
