// Who owns how much, and how to change that: first the plan with its costs, then the question.

import { post } from "./api.js";
import { element, explained, fill, Table } from "./dom.js";
import { bytes, number } from "./format.js";
import { changeProgress } from "./overview.js";
import { confirmed, field } from "./parts.js";

const TERMS = [
  ["Ring", "It says which nodes own which keys: which of them have the copies."],
  ["Epoch", "The number of the ring. Each decision about a change raises it by one."],
  ["Copies", "The keys are divided into partitions, and each partition has copies on several nodes."],
  ["Weight", "A node with weight 2 owns twice as much as a node with weight 1."],
];

const FORCE = "accept fewer copies or too little memory";
const LOSS = "accept that writes may be lost";

const KINDS = {
  join: "Let nodes join",
  leave: "Let nodes leave",
  replace: "Replace a node",
  remove: "Remove dead nodes",
  weights: "Change the weight of a node",
};

export class RingPage {
  constructor() {
    this.state = element("div");
    this.stop = element("button", { type: "button", hidden: true, on: { click: () => this.cancel() } }, "Cancel this change …");
    this.head = element("section", { "aria-label": "The ring" }, this.state, this.stop, explained("What these words mean", TERMS));
    this.kind = element("select", { on: { change: () => this.offer() } }, ...Object.entries(KINDS).map(([value, text]) => element("option", { value }, text)));
    this.nodes = [];
    this.boxes = new Map();
    this.choices = element("div", { class: "choices" });
    this.several = element("fieldset", { class: "field" }, element("legend", {}, "Nodes"), this.choices);
    this.node = element("select", { required: true, on: { change: () => this.showWeight() } });
    this.nodeField = field("Node", this.node);
    this.successor = element("select", { required: true });
    this.successorField = field("by", this.successor);
    this.weight = element("input", { type: "number", min: "0.01", max: "100", step: "any", required: true });
    this.weightField = field("to", this.weight);
    this.told = element("p", { role: "status" });
    this.loads = new Table("What the plan does", LOADS);
    this.costs = element("ul", { class: "findings" });
    this.loss = element("input", { type: "checkbox" });
    this.force = element("input", { type: "checkbox" });
    this.commit = element("button", { type: "button", class: "danger", on: { click: () => this.begin() } }, "Begin this change …");
    this.plan = element("section", { hidden: true, "aria-label": "Plan" }, this.costs, this.loads.root, this.commit);
    this.form = element(
      "form",
      { class: "search", on: { submit: (event) => this.preview(event) } },
      field("Change", this.kind),
      this.several,
      this.nodeField,
      this.successorField,
      this.weightField,
      element("button", { class: "first" }, "Show the plan"),
      element("label", {}, this.force, ` ${FORCE}`),
      element("label", {}, this.loss, ` ${LOSS}`),
    );
    this.form.addEventListener("change", () => {
      this.forget();
      fill(this.told, "");
    });
    this.root = element("div", {}, this.head, this.form, this.told, this.plan);
  }

  update(body) {
    const { ring, nodes } = body;
    const state = ring.digest ? `${nodes.filter((each) => each.copies).length} nodes own the keys. Epoch ${ring.epoch}.` : "There is no ring yet.";
    fill(this.state, ring.change ? changeProgress(ring.change) : [element("h2", {}, "The ring"), element("p", {}, state)]);
    this.stop.hidden = !ring.change;
    const known = JSON.stringify(nodes.map((each) => [each.id, each.copies > 0, each.error !== ""]));
    if (known === this.known) return;
    this.known = known;
    this.nodes = nodes;
    this.offer();
  }

  /** Offers the nodes for which the chosen change makes sense. */
  offer() {
    const kind = this.kind.value;
    const owners = this.nodes.filter((each) => each.copies);
    const guests = this.nodes.filter((each) => !each.copies && !each.error);
    const offered = { join: guests, remove: owners.filter((each) => each.error) }[kind] ?? owners;
    const isOne = kind === "replace" || kind === "weights";
    this.boxes = new Map(offered.map(({ id }) => [id, this.boxes.get(id) ?? element("input", { type: "checkbox" })]));
    const labels = offered.map(({ id }) => element("label", {}, this.boxes.get(id), ` ${id}`));
    this.choices.replaceChildren(...(labels.length ? labels : ["none"]));
    this.several.hidden = isOne;
    choose(this.node, owners.map((each) => each.id));
    choose(this.successor, guests.map((each) => each.id));
    show(this.nodeField, this.node, isOne);
    show(this.successorField, this.successor, kind === "replace");
    show(this.weightField, this.weight, kind === "weights");
    this.showWeight();
  }

  /** Fills in the present weight of the chosen node. */
  showWeight() {
    const chosen = this.nodes.find((each) => each.id === this.node.value);
    this.weight.value = chosen?.weight ?? 1;
  }

  /** Drops the plan that is shown or asked for: the form says something else by now. */
  forget() {
    this.planned = null;
    this.plan.hidden = true;
  }

  wish() {
    const kind = this.kind.value;
    const value = { replace: this.successor.value, weights: Number(this.weight.value) }[kind];
    const nodes = value === undefined ? this.chosen() : { [this.node.value]: value };
    return { [kind]: nodes, ...(this.force.checked && { force: true }), ...(this.loss.checked && { accept_data_loss: true }) };
  }

  chosen() {
    return [...this.boxes].filter(([, box]) => box.checked).map(([id]) => id);
  }

  async preview(event) {
    event.preventDefault();
    this.forget();
    if (!this.several.hidden && !this.chosen().length) {
      fill(this.told, this.boxes.size ? "Choose the nodes first." : NOBODY[this.kind.value]);
      return;
    }
    fill(this.told, "Planning …");
    const planned = { wish: this.wish(), made: null };
    this.planned = planned;
    try {
      planned.made = await post("/dist/plan", planned.wish);
    } catch (error) {
      const reason = error.message.replace("--force", `“${FORCE}”`).replace("--accept-data-loss", `“${LOSS}”`);
      if (this.planned === planned) fill(this.told, `Not possible: ${reason}`);
      return;
    }
    if (this.planned !== planned) {
      if (!this.planned) fill(this.told, "");
      return;
    }
    const { text, moves, bytes: size, costs, lost_partitions: lost, nodes } = planned.made;
    fill(this.told, `${text}: ${number(moves)} copies move, about ${bytes(size)}. Nothing has changed yet.`);
    const warnings = [...costs, ...(lost ? [`writes may be lost in ${number(lost)} partitions`] : [])];
    fill(this.costs, warnings.map((each) => element("li", { class: "look" }, each)));
    this.loads.update(nodes);
    this.plan.hidden = false;
  }

  async begin() {
    const { wish, made } = this.planned; // what was shown, whatever the form says by now
    const { text, moves, bytes: size, epoch, costs, lost_partitions: lost } = made;
    const answer = await confirmed({
      title: `Change the ring: ${text}?`,
      text: `${number(moves)} copies move, about ${bytes(size)}. Clients keep working meanwhile, and you can cancel the change until it is complete.`,
      warning: [...costs, ...(lost ? ["Some acknowledged writes may be lost for good."] : [])].join(" "),
      accept: "Begin",
    });
    if (answer) await this.order("/dist/commit", { ...wish, epoch }, "The change has begun.");
  }

  async cancel() {
    const answer = await confirmed({ title: "Cancel this change?", text: "All owners stay as they were before it.", accept: "Cancel the change" });
    if (answer) await this.order("/dist/cancel", {}, "Cancelled: the ring is as it was before the change.");
  }

  async order(path, body, done) {
    this.forget();
    try {
      await post(path, body);
      fill(this.told, done);
    } catch (error) {
      fill(this.told, `Refused: ${error.message}`);
    }
  }
}

const NOBODY = {
  join: "Every node owns keys already. Start another one with a --seed of this cluster, and it appears here.",
  leave: "No node owns keys.",
  remove: "Every owner of keys answers. A node that answers can leave, and hands over its copies.",
};

function show(part, input, isNeeded) {
  part.hidden = !isNeeded;
  input.disabled = !isNeeded;
}

function choose(select, names) {
  const before = select.value;
  const options = names.map((name) => element("option", { value: name }, name));
  fill(select, options.length ? options : element("option", { value: "" }, "none"));
  if (names.includes(before)) select.value = before;
}

const LOADS = [
  { label: "Node", of: (row) => row.id },
  { label: "Copies", means: "Partitions of which the node has a copy now.", number: true, of: (row) => number(row.copies) },
  { label: "Copies after", number: true, of: (row) => number(row.copies_after) },
  { label: "Receives", means: "Copies that the node gets from others.", number: true, of: (row) => number(row.receives) },
  { label: "Data", means: "Memory of the copies.", number: true, of: (row) => bytes(row.bytes) },
  { label: "Data after", number: true, of: (row) => bytes(row.bytes_after) },
];
