// The health checks: one card per root cause, with its consequences folded into it.

import { element, fill } from "./dom.js";
import { counted } from "./format.js";

const PAGES = { ring: "View or change the ring", requests: "View client activity" };
const NODE_LINKS_MAX = 3;

/** Groups the failed checks by root cause. They arrive sorted by severity, so a group's first one sets its `word`. */
export function byCause(findings) {
  const groups = new Map();
  for (const each of findings.filter(({ word }) => word !== "ok")) {
    const root = findings.find(({ check }) => check === each.caused_by) ?? each;
    if (!groups.has(root)) groups.set(root, { ...root, word: each.word, consequences: [] });
    if (each !== root) groups.get(root).consequences.push(each);
  }
  return [...groups.values()];
}

export class Findings {
  constructor() {
    this.cards = new Map();
    this.list = element("ul", { class: "findings" });
    this.count = element("summary");
    this.passed = element("ul", { class: "checks" });
    this.root = element("section", { "aria-label": "Findings" }, this.list, element("details", {}, this.count, this.passed));
  }

  update(findings) {
    const groups = byCause(findings);
    const passed = findings.filter((each) => each.word === "ok");
    this.cards = new Map(groups.map(({ check }) => [check, this.cards.get(check) ?? new Card()]));
    const items = groups.map((each, at) => this.cards.get(each.check).update(each, at === 0));
    const isSame = items.length === this.list.children.length && items.every((each, at) => each === this.list.children[at]);
    if (!isSame) this.list.replaceChildren(...items);
    fill(this.count, groups.length ? `${counted(passed.length, "other check")} passed` : `All ${passed.length} checks passed`);
    fill(this.passed, passed.map((each) => element("li", {}, element("span", {}, each.headline), element("span", {}, each.seen))));
  }
}

/** One root cause. Its elements outlive updates, so whatever the user has opened stays open. */
class Card {
  constructor() {
    [this.title, this.text, this.count, this.consequences] = ["h2", "div", "summary", "div"].map((name) => element(name));
    this.folded = element("details", { class: "consequences" }, this.count, this.consequences);
    this.details = element("details", {}, element("summary", {}, this.title), this.text, this.folded);
    this.root = element("li", {}, this.details);
  }

  update(group, isFirst) {
    const { word, headline, consequences } = group;
    if (isFirst !== this.isFirst) this.details.open = this.isFirst = isFirst;
    this.root.className = word === "WRONG" ? "wrong" : "look";
    fill(this.title, [`${headline} `, element("span", { class: "word" }, word === "WRONG" ? "problem" : "warning")]);
    fill(this.text, describe(group));
    this.folded.hidden = !consequences.length;
    fill(this.count, `${counted(consequences.length, "likely consequence")}: ${consequences.map((each) => each.headline).join(" · ")}`);
    fill(this.consequences, consequences.flatMap((each) => [element("h3", {}, each.headline), ...describe(each)]));
    return this.root;
  }
}

/** The evidence, and the advice with one line per step. */
function describe({ seen, advice, page, nodes }) {
  const steps = advice.split("; ").map((each) => element("span", { class: "advice-step" }, ...withCode(each)));
  const links = nodes.slice(0, NODE_LINKS_MAX).map((id) => element("a", { href: `#/node/${encodeURIComponent(id)}` }, `View ${id}`));
  if (page) links.push(element("a", { href: `#/${page}` }, PAGES[page]));
  return [element("p", {}, ...withCode(seen)), element("p", { class: "advice" }, element("strong", {}, "What to do: "), ...steps), element("p", { class: "links" }, ...links)];
}

/** Keeps node options, such as --node-id, on one line. */
function withCode(text) {
  return text.split(/(--[\w-]+)/).map((part, at) => (at % 2 ? element("code", { class: "option" }, part) : part));
}
