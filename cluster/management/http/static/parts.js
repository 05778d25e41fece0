// Parts that several pages use.

import { element, fill } from "./dom.js";
import { clock } from "./format.js";

const CONSOLES_MAX = 2;
const LOOPBACK = /^(127\.[\d.]+|localhost|\[::1\]):/;

/** A part of a page with data of its own. If loading fails, it keeps its data and says how old that is. */
export class Loader {
  /** `title` is shown while the content, which has its own, is not. */
  constructor(content, ask, title = "") {
    this.title = element("h2", { hidden: !title }, title);
    this.ask = ask;
    this.content = content;
    this.content.hidden = true;
    this.loadedAt = null;
    this.told = element("p", { class: "quiet", role: "status" }, "Loading …");
    this.root = element("div", {}, this.title, this.told, this.content);
  }

  async load() {
    let failure = null;
    try {
      await this.ask();
      this.loadedAt = Date.now();
    } catch (error) {
      failure = error;
      this.isForbidden = error.status === 403;
      if (this.isForbidden) this.loadedAt = null;
      fill(this.told, this.loadedAt ? staleText(error, this.loadedAt) : `${this.isForbidden ? "Permission denied" : "Unknown"}: ${error.message}`);
      this.told.className = this.isForbidden ? "quiet" : "warning";
    }
    this.told.hidden = !failure;
    this.content.hidden = !this.loadedAt;
    this.title.hidden = !this.content.hidden || !this.title.textContent;
    this.content.classList.toggle("stale", Boolean(failure));
  }
}

/** Why loading failed, and the time of the data that is still shown, if any. */
export function staleText(error, loadedAt) {
  return loadedAt ? `Refresh failed, so this is as of ${clock(loadedAt)}: ${error.message}` : error.message;
}

/** Describes an action that failed; `refusal` introduces a failure that certainly had no effect. */
export function failedAction(error, refusal) {
  const text = error.mayHaveEffect ? "No result arrived, so it may have taken effect. Check before you retry. Reason" : refusal;
  return element("span", { class: "warning" }, `${text}: ${error.message}`);
}

/** Asks a question before a change. Resolves to whether the user agrees. */
export function confirmed({ title, text, warning = "", accept }) {
  const dialog = element(
    "dialog",
    { "aria-labelledby": "question" },
    element(
      "form",
      { method: "dialog" },
      element("h2", { id: "question" }, title),
      fill(element("p"), text),
      warning ? element("p", { class: "warning" }, warning) : null,
      element(
        "menu",
        {},
        element("button", { value: "no", autofocus: true }, "No"),
        element("button", { value: "yes", class: "danger" }, accept),
      ),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    });
  });
}

/** A sentence that links to the consoles of a few other nodes, if any are running. A loopback port on another machine cannot be opened. */
export function otherConsoles({ node, nodes }) {
  const isOpen = ({ id, http, address, ending }) => id !== node && http && !ending && (!LOOPBACK.test(http) || LOOPBACK.test(address));
  const links = nodes.filter(isOpen).slice(0, CONSOLES_MAX).map(({ id, http, address }) => {
    const url = `${location.protocol}//${http.replace(/^(0\.0\.0\.0|\[::\])(?=:)/, address.replace(/:\d+$/, ""))}/`;
    return element("a", { href: url, title: id }, url);
  });
  return links.flatMap((link, at) => [at ? " or " : "Continue at ", link]);
}

let fields = 0;

/** A field with its label. */
export function field(label, input) {
  fields += 1;
  input.id = `field-${fields}`;
  return element("div", { class: "field" }, element("label", { for: input.id }, label), input);
}
