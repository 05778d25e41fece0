// The ring: its picture, the nodes with their shares, the owners of a key, and below them the form for changes.

import { get } from "./api.js";
import { compare, element, explained, fill, meter, Table } from "./dom.js";
import { bytes, DATABASES, databaseText, FIRST_ORDERED, keyBytes, keyFrom, keyText, number, storedName, UNKNOWN } from "./format.js";
import { changeState } from "./overview.js";
import { field, staleText } from "./parts.js";
import { placeOf } from "./requests.js";
import { ChangeForm } from "./ring-form.js";
import { RingPicture } from "./ring-picture.js";

const CHANGING_MS = 1000; // between two looks at a ring that changes
const TYPING_MS = 200;

const TERMS = [
  ["Partition", "The hash of a key decides its partition. The picture sorts the partitions by their owners."],
  ["Owners", "The nodes that store the replicas of a partition. From the outside inwards, the picture has one circle for each."],
  ["Primary", "The first owner of a partition. It coordinates atomic operations on its keys."],
  ["Zone", "A failure domain, such as a host or rack. The replicas of a partition are spread over the zones."],
  ["Weight", "A node with weight 2 owns twice as much as a node with weight 1."],
  ["Synced", "During a change: how many of its new replicas the node has received. They count towards quorums once the change is complete."],
  ["Epoch", "The ring's version number. Each decision about a change increments it."],
];

const LOG_COLUMNS = [
  { label: "Database", of: (log) => databaseText(log.database) },
  { label: "State", of: (log) => log.mark },
  { label: "Leader", means: "The node that executes the database's commands.", of: (log) => (!log.silent.includes(log.leader) && log.leader) || UNKNOWN },
  { label: "Owners", means: "Each holds the whole database. Commits wait for those in sync, and the others follow.", wide: true, of: (log) => log.owner_states.map((each) => (log.silent.includes(each.node) ? { ...each, text: "no answer", is_well: false } : each)).map(ownerState) },
  { label: "Commits", number: true, of: (log) => number(log.commits) },
  { label: "Memory", means: "On each owner.", number: true, of: (log) => bytes(log.row_bytes) },
];

const AVAILABILITY = { full: ["available", ""], degraded: ["available, but an owner is missing", "warn"], unavailable: ["unavailable", "bad"] };

function ownerState({ node, text, is_well: isWell }, at) {
  return element("span", {}, at ? ", " : "", `${node} `, element("span", { class: isWell ? "quiet" : "warning" }, `(${text})`));
}

export class RingPage {
  /** `key` is a key in base64 whose owners are shown at first. */
  constructor(key = "", database = "0") {
    this.form = new ChangeForm(() => this.look());
    this.picture = new RingPicture();
    this.state = element("div", { class: "ring-state" });
    this.trouble = element("p", { class: "warning", role: "status" });
    this.progress = element("div");
    this.change = element("section", { class: "change card", hidden: true, "aria-label": "Ring change" }, this.progress, this.form.stop);
    this.input = element("input", { type: "search", placeholder: "user:42", spellcheck: "false", autocomplete: "off", autocapitalize: "off", on: { input: () => this.typed() } });
    this.input.value = keyText(keyFrom(key));
    const databases = Array.from({ length: DATABASES }, (_, at) => element("option", { value: at, selected: `${at}` === database }, databaseText(at)));
    this.database = element("select", { on: { change: () => this.locate() } }, ...databases);
    this.owners = element("div", { class: "owners", role: "status" });
    this.table = new Table("Nodes", this.columns());
    const point = (event) => this.picture.point(event.target.closest("tr")?.querySelector("[data-node]")?.dataset.node);
    for (const name of ["pointerover", "focusin"]) this.table.root.addEventListener(name, point);
    for (const name of ["pointerleave", "focusout"]) this.table.root.addEventListener(name, () => this.picture.point());
    const lookup = element("div", { class: "lookup" }, field("Find the owners of a key", this.input), field("Redis database", this.database), this.owners);
    this.shown = element("div", { class: "ring-parts", hidden: true }, this.picture.root, lookup, element("div", {}, this.table.root, explained("What these words mean", TERMS)));
    this.logs = new Table("Ordered databases", LOG_COLUMNS, { key: (log) => log.database });
    this.logs.root.className = "ring-logs";
    this.logs.root.hidden = true;
    this.root = element("div", { class: "ring" }, this.state, this.trouble, this.form.outcome, this.change, this.shown, this.logs.root, this.form.root);
  }

  columns() {
    const name = (row) => element("a", { href: `#/node/${encodeURIComponent(row.id)}`, "data-node": row.id }, this.picture.swatch(row), row.id);
    const copies = ({ copies: now, after = now }) => (after === now ? number(now) : `${number(now)} → ${number(after)}`);
    const share = (row) => meter(row.copies, this.mostCopies, copies(row), "Partitions stored on the node");
    return [
      { label: "Node", of: name },
      { label: "State", wide: true, of: stateOf },
      { label: "Zone", of: (row) => row.zone || UNKNOWN },
      { label: "Weight", number: true, of: (row) => number(row.weight) },
      { label: "Primary of", number: true, of: (row) => `${((100 * row.primaries) / this.layout.owners.length).toFixed(1)} %` },
      { label: "Replicas", number: true, of: share },
    ];
  }

  update(overview) {
    this.overview = overview;
    this.look();
  }

  /** Whether a key can be used. An ordered database also needs its rows, which the node has tried to read. */
  availabilityMark(database, partition) {
    const { error } = this.overview.databases.find((each) => each.database === database) ?? {};
    const [text, level] = AVAILABILITY[error ? "unavailable" : this.availability[partition]] ?? ["availability unknown", "quiet"];
    return element("span", { class: `state dot ${level}`, title: error }, text);
  }

  close() {
    this.isClosed = true;
    clearTimeout(this.timer);
  }

  /** Asks for the owners and the availability of all partitions. */
  async look() {
    if (this.isLooking) return;
    this.isLooking = true;
    clearTimeout(this.timer);
    let ring;
    try {
      ring = await get("/cluster/partitions");
      this.loadedAt = Date.now();
      if (ring.digest !== this.layout?.digest) {
        this.layout = ring;
        this.place = null;
      }
    } catch (error) {
      fill(this.trouble, staleText(error, this.loadedAt));
      return;
    } finally {
      this.isLooking = false;
    }
    if (this.isClosed) return;
    fill(this.trouble, ring.conflict ? `Nodes disagree about the ring: ${ring.conflict}` : "");
    this.show(ring);
    if (!this.place || this.place.error) this.locate();
    if (ring.change) this.timer = setTimeout(() => document.hidden || this.look(), CHANGING_MS);
  }

  show(ring) {
    const { layout } = this;
    const { nodes, logs, is_admin: isAdmin, last_change: reported } = this.overview;
    const ended = ring.last_change?.epoch > (reported?.epoch ?? 0) ? ring.last_change : reported;
    this.availability = ring.availability ?? [];
    this.nodes = nodesOf(nodes, ring, layout);
    this.mostCopies = Math.max(...this.nodes.map((each) => each.copies));
    this.shown.hidden = this.form.root.hidden = !ring.digest;
    this.change.hidden = !ring.change && !ended;
    fill(this.progress, changeState(ring.change, ended));
    if (!ring.digest) {
      fill(this.state, element("h2", {}, "There is no ring yet."));
      return;
    }
    fill(this.state, summary(ring, this.nodes));
    this.picture.draw(layout, this.nodes, this.availability, ring.change);
    this.table.update(this.nodes);
    const silent = this.nodes.filter((each) => each.isDown).map((each) => each.id);
    this.logs.root.hidden = !logs.length;
    this.logs.update(logs.map((log) => ({ ...log, silent, mark: this.availabilityMark(log.database, layout.ordered[log.database]) })));
    this.form.update(this.nodes, ring, isAdmin);
    this.showOwners();
  }

  node(id) {
    return this.nodes.find((each) => each.id === id);
  }

  typed() {
    clearTimeout(this.typing);
    this.typing = setTimeout(() => this.locate(), TYPING_MS);
  }

  /** Asks for the partition of the key. */
  async locate() {
    const [named, key] = placeOf({ b64: btoa(keyBytes(storedName(this.input.value))) });
    const database = named || Number(this.database.value);
    const asked = key || database >= FIRST_ORDERED ? get("/cluster/ring", { key_b64: key, database }).catch((error) => ({ error })) : {};
    this.asked = asked;
    const place = await asked;
    if (asked !== this.asked) return;
    this.place = { ...place, database };
    this.showOwners();
  }

  showOwners() {
    const { partition, database, error } = this.place ?? {};
    const { members, owners, target } = this.layout;
    this.picture.mark(owners[partition] ? partition : null);
    if (!owners[partition]) {
      fill(this.owners, element("p", { class: error ? "warning" : "quiet" }, error?.message ?? ""));
      return;
    }
    const log = this.overview.logs.find((each) => each.database === database);
    const isOrdered = database >= FIRST_ORDERED;
    const line = (text, row, ...more) => {
      const names = row.map((at, rank) => {
        const { id, zone, isDown } = this.node(members[at].id);
        const notes = [isOrdered ? id === log?.leader && !isDown && "leader" : !rank && "primary", zone, isDown ? "no answer" : ""].filter(Boolean).join(", ");
        return element("span", { class: "owner" }, this.picture.swatch({ id, isDown }), id, element("span", { class: isDown ? "warning" : "quiet" }, notes && ` ${notes}`));
      });
      return element("p", {}, element("span", {}, text), ...names, ...more);
    };
    const moves = target && `${target[partition]}` !== `${owners[partition]}`;
    fill(this.owners, [
      line(isOrdered ? "All its keys:" : `Partition ${partition}:`, owners[partition], this.availabilityMark(database, partition)),
      moves && line("After the change:", target[partition]),
      !isOrdered && this.overview.logs.length && element("p", { class: "quiet" }, "For a key of the ordered port, choose its database."),
    ].filter(Boolean));
  }
}

/** The nodes of the ring and all other members, by zone. The ring may be newer than the overview. */
function nodesOf(members, ring, layout) {
  const nodes = new Map();
  const absent = { copies: 0, primaries: 0, error: "it is not known", health: { text: "no answer", level: "bad" } };
  const learn = (id, more) => nodes.set(id, { ...(nodes.get(id) ?? absent), ...more, id });
  for (const each of members) learn(each.id, { ...each, copies: 0, primaries: 0 });
  for (const each of [...ring.nodes, ...layout.members]) learn(each.id, each);
  if (layout.target) {
    const counts = layout.members.map(() => 0);
    for (const at of layout.target.flat()) counts[at] += 1;
    layout.members.forEach(({ id }, at) => learn(id, { after: counts[at] }));
  }
  const { nodes: receivers = [], join = [], leave = [], remove = [] } = ring.change ?? {};
  for (const each of receivers) learn(each.id, { done: each.moves ? 1 - each.moves_to_go / each.moves : null });
  for (const [move, ids] of Object.entries({ joins: join, leaves: leave, "is removed": remove })) {
    for (const id of ids) learn(id, { move });
  }
  const all = [...nodes.values()].map((each) => ({ ...each, isDown: Boolean(each.error) }));
  return all.sort((a, b) => !a.zone - !b.zone || compare(a.zone, b.zone) || compare(a.id, b.id));
}

function stateOf({ health, move, done }) {
  const progress = done === undefined || done === null ? "" : `${Math.floor(100 * done)} % synced`;
  const own = move && health.level === "well" ? "" : health.text;
  return element("span", { class: `state ${health.level}` }, [own, move, progress].filter(Boolean).join(", "));
}

function summary({ epoch, availability }, nodes) {
  const owners = nodes.filter((each) => each.copies);
  const zones = new Set(owners.map((each) => each.zone).filter(Boolean)).size;
  const who = `${owners.length === 1 ? "1 node owns" : `${owners.length} nodes own`} the keys${zones > 1 ? `, in ${zones} zones` : ""}`;
  const part = (kind, text) => {
    const count = availability?.filter((each) => each === kind).length;
    return count ? [element("p", { class: kind }, `${number(count)} of ${number(availability.length)} partitions: ${text}`)] : [];
  };
  return [
    element("h2", {}, `${who}. Epoch ${epoch}.`),
    ...(availability ? [] : [element("p", { class: "degraded" }, "Availability is unknown, because an actor of this node does not answer.")]),
    ...part("unavailable", "too few owners are reachable and fully recovered. These keys are unavailable at QUORUM."),
    ...part("degraded", "a majority of the owners serves them, but one is absent or has not finished recovering."),
  ];
}
