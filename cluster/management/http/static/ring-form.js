// The form that changes the ring: first the plan with its costs, then the question.

import { get, post } from "./api.js";
import { element, fill, Table } from "./dom.js";
import { bytes, number } from "./format.js";
import { confirmed, failedAction, field } from "./parts.js";

/** What a refused plan may offer to accept: the option that the node names, its argument, and its words. */
const RISKS = [
  { option: "--force", argument: "force", words: "accept fewer replicas or too little memory" },
  { option: "--accept-data-loss", argument: "accept_data_loss", words: "accept that writes may be lost" },
];

const KINDS = {
  join: "Add nodes",
  leave: "Decommission nodes",
  replace: "Replace a node",
  remove: "Remove dead nodes",
  weights: "Change the weight of a node",
};

export class ChangeForm {
  /** `onOrdered` is called when a change has begun or was cancelled. */
  constructor(onOrdered) {
    this.onOrdered = onOrdered;
    this.stop = element("button", { type: "button", hidden: true, on: { click: () => this.cancel() } }, "Cancel this change …");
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
    this.outcome = element("p", { class: "outcome", role: "status" }); // the page shows it above the change
    this.loads = new Table("What the plan does", LOADS);
    this.costs = element("ul", { class: "findings" });
    this.risks = RISKS.map((risk) => {
      const box = element("input", { type: "checkbox", on: { change: () => this.form.requestSubmit() } });
      return { ...risk, box, root: element("label", { class: "risk", hidden: true }, box, ` ${risk.words}`) };
    });
    this.commit = element("button", { type: "button", class: "danger", on: { click: () => this.begin() } }, "Begin this change …");
    this.plan = element("section", { hidden: true, "aria-label": "Plan" }, this.costs, this.loads.root, this.commit);
    this.form = element(
      "form",
      { on: { submit: (event) => this.preview(event) } },
      field("Change", this.kind),
      this.several,
      this.nodeField,
      this.successorField,
      this.weightField,
      element("button", { class: "first" }, "Show the plan"),
    );
    this.form.addEventListener("input", () => this.reset());
    const heading = element("h2", {}, "Change the ring");
    this.busy = element("p", { class: "quiet", hidden: true });
    const risks = this.risks.map((each) => each.root);
    this.root = element("section", { class: "ring-form" }, heading, this.form, this.told, this.busy, ...risks, this.plan);
  }

  /** `nodes` are the rows of the overview, with their share of the present ring. */
  update(nodes, ring, isAdmin) {
    const isChanging = Boolean(ring.change);
    this.ring = ring;
    if (isChanging && !this.form.hidden) this.withdraw();
    if (ring.epoch > this.outcomeEpoch) fill(this.outcome, "");
    this.form.hidden = isChanging || !isAdmin;
    this.stop.hidden = !isChanging || !isAdmin;
    this.busy.hidden = !this.form.hidden;
    fill(this.busy, isAdmin ? "The next change can begin when this one is complete." : "To change the ring, you need the scope admin.");
    const known = JSON.stringify([ring.epoch, nodes.map((each) => [each.id, each.copies > 0, each.health.level, Boolean(each.error), each.weight])]);
    if (known === this.known) return;
    if (!this.known && !nodes.some((each) => !each.copies && !each.error)) this.kind.value = "weights"; // no node could join
    this.known = known;
    this.nodes = nodes;
    this.offer();
    if (JSON.stringify(this.wish()) === JSON.stringify(this.planned?.wish)) this.form.requestSubmit(); // the plan or its refusal is out of date
    else this.withdraw();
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
    this.choices.replaceChildren(...(labels.length ? labels : [element("span", { class: "quiet" }, NOBODY[kind])]));
    this.several.hidden = isOne;
    choose(this.node, owners.map((each) => each.id));
    choose(this.successor, guests.map((each) => each.id));
    show(this.nodeField, this.node, isOne);
    show(this.successorField, this.successor, kind === "replace");
    show(this.weightField, this.weight, kind === "weights");
    this.showWeight();
  }

  /** Fills in the present weight of the chosen node, unless the user has typed another for it. */
  showWeight() {
    const chosen = this.nodes.find((each) => each.id === this.node.value);
    if (chosen?.id !== this.weighed?.id || Number(this.weight.value) === this.weighed?.weight) this.weight.value = chosen?.weight ?? 1;
    this.weighed = chosen;
  }

  /** Drops the plan that is shown or asked for: the form says something else by now. */
  forget() {
    this.planned = null;
    this.plan.hidden = true;
    fill(this.told, "");
  }

  /** Drops the plan and the risks that were accepted for it. */
  withdraw() {
    this.forget();
    for (const { box, root } of this.risks) {
      box.checked = false;
      root.hidden = true;
    }
  }

  reset() {
    this.withdraw();
    fill(this.outcome, "");
  }

  wish() {
    const kind = this.kind.value;
    const value = { replace: this.successor.value, weights: Number(this.weight.value) }[kind];
    const nodes = value === undefined ? this.chosen() : { [this.node.value]: value };
    const accepted = this.risks.filter((each) => each.box.checked).map((each) => [each.argument, true]);
    return { [kind]: nodes, ...Object.fromEntries(accepted) };
  }

  chosen() {
    return [...this.boxes].filter(([, box]) => box.checked).map(([id]) => id);
  }

  async preview(event) {
    event.preventDefault();
    this.forget();
    if (!this.several.hidden && !this.chosen().length) {
      fill(this.told, this.boxes.size ? "Choose the nodes first." : "No node is eligible for this change.");
      return;
    }
    fill(this.told, "Planning …");
    const planned = { wish: this.wish(), made: null };
    this.planned = planned;
    try {
      planned.made = await post("/dist/plan", planned.wish);
    } catch (error) {
      if (this.planned !== planned) return;
      const risk = this.risks.find((each) => error.message.endsWith(each.option));
      if (risk) risk.root.hidden = false;
      fill(this.told, `${error.mayHaveEffect ? "The plan could not be made" : "Not possible"}: ${risk ? error.message.replace(risk.option, `“${risk.words}”`) : error.message}`);
      return;
    }
    if (this.planned !== planned) return;
    const { text, moves, bytes: size, costs, lost_partitions: lost, nodes } = planned.made;
    fill(this.told, `${text}: ${number(moves)} replicas move, about ${bytes(size)}. Nothing has changed yet.`);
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
      text: `${number(moves)} replicas move, about ${bytes(size)}. Clients keep working meanwhile, and you can cancel the change until it is complete.`,
      warning: [...costs, ...(lost ? ["Some acknowledged writes may be permanently lost."] : [])].join(" "),
      accept: "Begin",
    });
    if (!answer) return;
    await this.order("/dist/commit", { ...wish, epoch }, "The change has begun.");
  }

  async cancel() {
    const { epoch, change } = this.ring;
    const answer = await confirmed({ title: `Cancel this change: ${change.text}?`, text: "All keys keep their previous owners.", accept: "Cancel the change" });
    if (answer) await this.order("/dist/cancel", { epoch }, "Cancelled: the ring is as it was before the change.");
  }

  /** The message about an order belongs to the epoch in which the order ended, and goes with it. */
  async order(path, body, done) {
    this.reset();
    const error = await post(path, body).then(() => null, (failure) => failure);
    const next = { epoch: body.epoch + 1 };
    this.outcomeEpoch = Infinity;
    fill(this.outcome, error ? failedAction(error, "Refused") : done);
    this.outcome.scrollIntoView({ block: "center" });
    this.onOrdered();
    this.outcomeEpoch = (error ? await get("/cluster/ring").catch(() => next) : next).epoch;
  }
}

const NOBODY = {
  join: "Every node owns keys already. Start another one with a --seed of this cluster, and it appears here.",
  leave: "No node owns keys.",
  remove: "All owners are reachable. Decommission a running node instead, so that it hands over its replicas.",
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
  { label: "Replicas", means: "Partitions currently stored on the node.", number: true, of: (row) => number(row.copies) },
  { label: "Replicas after", number: true, of: (row) => number(row.copies_after) },
  { label: "Receives", means: "Replicas that the node gets from others.", number: true, of: (row) => number(row.receives) },
  { label: "Data", means: "Memory used by the replicas.", number: true, of: (row) => bytes(row.bytes) },
  { label: "Data after", number: true, of: (row) => bytes(row.bytes_after) },
];
