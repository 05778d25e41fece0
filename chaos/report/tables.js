/* Members and counters as tables. */

function drawMemberTable() {
  const section = document.getElementById("members");
  section.append(el("h2", { id: "members-title" }, "Members"));
  const names = Object.keys(data.members).sort(byName);
  if (!names.length) {
    section.append(el("p", {}, "This run noted no members."));
    return;
  }
  const states = [...new Set(names.flatMap((name) => data.members[name].map(([, , state]) => state)))]
    .sort((one, other) => STATES.indexOf(one) - STATES.indexOf(other));
  section.append(table(["Node", "At the end", "Changes", ...states.map((state) => `Seconds ${state}`)],
    names.map((name) => memberRow(name, data.members[name], states))));
}

function memberRow(name, spans, states) {
  const time = (wanted) => spans.filter(([, , state]) => state === wanted)
    .reduce((sum, [from_s, until_s]) => sum + until_s - from_s, 0);
  return [name, spans[spans.length - 1][2], spans.length - 1, ...states.map(time)];
}

function drawCounters() {
  const section = document.getElementById("counters");
  const box = el("div", { class: "counters" });
  const filter = el("input", { type: "search", oninput: () => draw(), spellcheck: "false" });
  const zeros = el("input", { type: "checkbox", onchange: () => draw() });
  const draw = () => {
    const words = filter.value.toLowerCase();
    const rows = data.counters.filter(([name, value]) =>
      name.toLowerCase().includes(words) && (zeros.checked || value !== 0));
    box.replaceChildren(table(["Counter", "Sum of the nodes"], rows));
  };
  section.append(el("h2", { id: "counters-title" }, "Counters"),
    el("div", { class: "controls" }, el("label", {}, "name contains ", filter),
      el("label", {}, zeros, " those at zero, too")),
    box, leftOut("counters") || "");
  draw();
}
