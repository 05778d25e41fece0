/* Failed and slow calls, with one entry for each cause. An entry opens to some of its calls. */

function drawCauses() {
  const section = document.getElementById("calls");
  section.append(el("h2", { id: "calls-title" }, "Causes"));
  if (!data.head.has_traces) {
    section.append(el("p", { class: "note" },
      "Run with --trace DIR to see why calls have failed or were slow."));
    return;
  }
  const { failed, slow } = data.causes;
  const failedCalls = plural(failed.calls, "failed call");
  section.append(
    ...causeList("failed", failed, failed.has_more ? `The last ${failedCalls}` : failedCalls),
    ...causeList("slow", slow, `The ${plural(slow.calls, "slowest call")} that succeeded`));
  section.hidden = !failed.calls && !slow.calls;
}

function causeList(kind, { calls, causes }, title) {
  if (!calls) return [];
  const rest = calls - causes.reduce((sum, cause) => sum + cause.count, 0);
  return [el("h3", {}, title), ...causes.map((cause) => causeEntry(kind, cause)),
    rest ? el("p", { class: "note" }, `and ${plural(rest, "call")} with rarer causes`) : ""];
}

function causeEntry(kind, cause) {
  const took = [...new Set([cause.shortest_s, cause.longest_s].map(milliseconds))].join(" to ");
  const ends = `${cause.methods.join(", ")}: ${cause.outcome} after ${took}`;
  const rest = cause.count - cause.examples.length;
  return el("details", { class: `cause ${kind}` },
    el("summary", {}, el("strong", {}, `${plural(cause.count, "call")}: `), cause.text,
      el("span", { class: "note" }, [ends, ...cause.faults.map((text) => `fault: ${text}`)].join(" · "))),
    cause.examples.map(callEntry),
    rest ? el("p", { class: "note" }, `and ${plural(rest, "more call")}`) : null);
}

function callEntry(call) {
  return el("details", {},
    el("summary", {}, `${call.caller} ${call.method} ${call.key}, ${milliseconds(call.seconds)}`,
      el("span", { class: "note" }, call.why)),
    el("pre", {}, call.tree.join("\n")));
}
