/* One card a violation: its sentence, the operations that contradict each other, where to look. */

const CARD_LINE = 20; // pixels of one operation
const CHAIN_COLUMN = 130; // pixels of a chain id
const CHAINS_SHOWN = 8;
const CARDS_OPEN = 2; // of one property
const STORY_S = 20; // how much of the past of a key is shown with its violation

function drawViolations() {
  const section = document.getElementById("violations");
  section.append(el("h2", { id: "violations-title" }, "Violations"));
  section.hidden = !data.violations.length;
  const properties = [...new Set(data.violations.map((each) => each.property))];
  for (const property of properties) section.append(...cardsOf(property));
  const note = leftOut("violations");
  if (note) section.append(note);
}

/** The cards of one property; many of the same kind say little new, so most are folded away. */
function cardsOf(property) {
  const own = data.violations.filter((each) => each.property === property);
  const cards = own.map((each) => violationCard(each, data.violations.indexOf(each)));
  const rest = cards.slice(CARDS_OPEN);
  return [...cards.slice(0, CARDS_OPEN), rest.length
    ? el("details", {}, el("summary", {}, `${rest.length} more: ${property}`), rest) : ""];
}

function violationCard(violation, place) {
  const show = () => {
    lookAt(violation);
    document.getElementById("timeline").scrollIntoView();
  };
  const where = [violation.key ? `key ${violation.key}` : "", `at ${seconds(violation.at_s)}`,
    violation.nodes.length ? `on ${violation.nodes.join(", ")}` : ""].filter(Boolean).join(", ");
  const few = objects(violation.operations);
  return el("article", { class: "violation", id: `violation-${place + 1}` },
    el("h3", {}, el("span", { class: "mark" }, `V${place + 1}`), 
      ` ${violation.property}${violation.undecided ? " (undecided)" : ""} `, el("small", {}, where)),
    el("p", {}, violation.text),
    few.length ? miniature(violation, few, show) : "",
    few.some(isTransaction) ? operationList(few) : "",
    el("p", {}, el("button", { type: "button", onclick: show }, "show on the timeline"), " ",
      flows.length ? el("button", { type: "button", onclick: () => showMessagesOf(place) }, "show the messages") : ""),
    chainCommands(violation));
}

/** Move the timeline and the messages to a violation. */
function lookAt(violation) {
  const bare = !violation.operations.rows.length && violation.key;
  const sight = bare ? storyOf(violation) : { ...spanOf(violation, CONTEXT_S), key: "" };
  change({ ...sight, client: "", outcome: "", selected: null });
  showMessagesOf(data.violations.indexOf(violation), false);
}

function chainCommands(violation) {
  if (!violation.chains.length) return "";
  const shown = violation.chains.slice(0, CHAINS_SHOWN);
  const rest = violation.chains.length - shown.length;
  return el("details", { open: data.violations.length <= 3 },
    el("summary", {}, `Look at ${plural(violation.chains.length, "chain")} in the traces`),
    tracesMissing() || "",
    shown.map((chain) => command(chainCommand(chain))),
    rest ? el("p", { class: "note" },
      `and ${rest} more: ${violation.chains.slice(CHAINS_SHOWN).join(" ")}`) : "");
}

/** The few operations on a timeline of their own; a click shows the moment on the big one. */
function miniature(violation, few, show) {
  const span = spanOf(violation);
  const width = Math.min(document.getElementById("violations").clientWidth - 34, 1100);
  const left = nameWidth(width);
  const scale = (width - left - CHAIN_COLUMN) / (span.until - span.from);
  const x = (at_s) => left + (at_s - span.from) * scale;
  const height = few.length * CARD_LINE + 26;
  const root = svg("svg", {
    class: "miniature", width, height, viewBox: `0 0 ${width} ${height}`, role: "img", onclick: show,
    "aria-label": few.map((each) => `${each.client} ${phrase(each)} ${each.outcome}`).join("; "),
  });
  few.forEach((each, line) => root.append(...miniatureLine(each, line * CARD_LINE + 4, x, width)));
  const at = x(violation.at_s);
  root.append(
    svg("line", { class: "moment", x1: at, x2: at, y1: 0, y2: height - 18 }),
    svg("text", { class: "tick", x: left, y: height - 5 }, seconds(span.from, span.until - span.from)),
    svg("text", { class: "tick", x: width - CHAIN_COLUMN, y: height - 5, "text-anchor": "end" },
      seconds(span.until, span.until - span.from)));
  return el("div", { class: "scroll" }, root);
}

const nameWidth = (width) => Math.min(260, width * 0.36);

function miniatureLine(operation, y, x, width) {
  const word = `${operation.client} ${phrase(operation)}`;
  const chars = Math.floor(nameWidth(width) / 6.6);
  const said = operation.outcome === "ok" ? word : `${word} (${operation.outcome})`;
  const end = operation.complete_s === null ? width - CHAIN_COLUMN : x(operation.complete_s);
  return [
    svg("text", { class: "name", x: 0, y: y + 10 }, short(said, chars), svg("title", {}, said)),
    svg("line", { class: "grid", x1: 0, x2: width - CHAIN_COLUMN, y1: y + 15, y2: y + 15 }),
    ...operationShape(operation, x(operation.invoke_s), Math.max(end, x(operation.invoke_s) + 5), y),
    svg("text", { class: "chain", x: width, y: y + 10, "text-anchor": "end" },
      operation.chain),
  ];
}

function short(text, chars) {
  return text.length <= chars ? text : `${text.slice(0, Math.max(1, chars - 1))}…`;
}
