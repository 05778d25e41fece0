// Parts that several pages use.

import { element, fill } from "./dom.js";

/** A part of a page with data of its own: it says while it loads, and why there is nothing. */
export class Loader {
  constructor(content, ask) {
    this.ask = ask;
    this.content = content;
    this.content.hidden = true;
    this.told = element("p", { class: "quiet", role: "status" }, "Loading …");
    this.root = element("div", {}, this.told, this.content);
  }

  async load() {
    try {
      await this.ask();
      this.told.hidden = true;
      this.content.hidden = false;
    } catch (error) {
      this.isForbidden = error.status === 403;
      fill(this.told, error.status === 403 ? `Permission denied: ${error.message}` : error.message);
      this.told.hidden = false;
      if (this.isForbidden) this.content.hidden = true;
    }
  }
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
      element("p", {}, text),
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

let fields = 0;

/** A field with its label. */
export function field(label, input) {
  fields += 1;
  input.id = `field-${fields}`;
  return element("div", { class: "field" }, element("label", { for: input.id }, label), input);
}
