// The keys of the cluster: a search, the tree of the keys that it finds, and one key with its value.

import { get } from "./api.js";
import { element, fill } from "./dom.js";
import { counted, databaseText, keyBase64, keyFrom, number } from "./format.js";
import { KeyTree } from "./keys-tree.js";
import { failure, KeyView, nameSilentOwners } from "./keys-value.js";
import { field } from "./parts.js";

const STEP = 200000; // keys that are listed until the user asks for more
const KEYS_MAX = 600000;
const REDRAW_MS = 1500;
const NO_NAME = "-"; // Redis allows an empty key

const browsers = new WeakMap(); // by root element, so that a browser is dropped with its page

/** The address is #/keys/KEY/DATABASE OF THE KEY/SEARCH/SEARCHED DATABASE, with the key in base64. */
export class KeysPage {
  constructor(key = "", database = "", search = "", searched = "") {
    this.browser = browsers.get(document.querySelector("main > .keys")) ?? new KeyBrowser(); // choosing a key keeps the list
    browsers.set(this.browser.root, this.browser);
    const chosen = key ? { key: key === NO_NAME ? "" : keyFrom(key), database: Number(database) || 0 } : null;
    this.place = { chosen, search, searched };
    this.root = this.browser.root;
  }

  update(overview) {
    this.browser.show(this.place, overview);
  }
}

function address({ chosen, search, searched }) {
  const key = chosen ? keyBase64(chosen.key) || NO_NAME : "";
  const parts = [key, chosen?.database || "", search, searched].map(encodeURIComponent);
  return `#/keys/${parts.join("/")}`.replace(/\/+$/, "");
}

class KeyBrowser {
  constructor() {
    this.input = element("input", { type: "search", placeholder: "user:*:name", spellcheck: "false", autocomplete: "off", autocapitalize: "off" });
    this.database = element("select", { on: { change: (event) => this.search(event) } }, element("option", { value: "" }, "All"));
    const form = element(
      "form",
      { class: "key-search", role: "search", on: { submit: (event) => this.search(event) } },
      field("Prefix or pattern", this.input),
      field("Redis database", this.database),
      element("button", { class: "first" }, "Search"),
    );
    this.told = element("div", { role: "status", class: "total" });
    this.more = element("button", { type: "button", hidden: true, on: { click: () => this.list() } }, "List more");
    const refresh = element("button", { type: "button", on: { click: () => this.refresh() } }, "Refresh");
    this.tree = new KeyTree((chosen) => address({ ...this.place, chosen }));
    this.view = new KeyView((chosen, summary) => this.tree.learn(chosen, summary));
    this.back = element("a", { class: "to-list" }, "← Keys");
    const head = element("div", { class: "list-head" }, this.told, this.more, refresh);
    const list = element("section", { class: "key-list", "aria-label": "Keys" }, form, head, this.tree.root);
    this.root = element("div", { class: "keys" }, list, element("div", { class: "key-pane" }, this.back, this.view.root));
  }

  show(place, overview) {
    const before = this.place;
    this.place = place;
    this.silent = overview.nodes.filter((each) => each.copies && each.error).map((each) => each.id);
    this.view.silent = this.silent;
    nameSilentOwners(this.root, this.silent);
    this.tree.tick();
    if (place === before) return;
    this.root.classList.toggle("has-key", Boolean(place.chosen));
    this.back.href = address({ ...place, chosen: null });
    this.input.value = place.search;
    if (place.search !== before?.search || place.searched !== before?.searched) this.begin();
    this.database.value = place.searched;
    this.tree.choose(place.chosen);
    this.view.show(place.chosen);
  }

  search(event) {
    event.preventDefault();
    const wanted = { chosen: null, search: this.input.value, searched: this.database.value };
    if (wanted.search === this.place.search && wanted.searched === this.place.searched) this.begin();
    location.hash = address(wanted);
  }

  refresh() {
    this.begin();
    this.view.refresh();
  }

  begin() {
    this.listing = { search: this.place.search, database: this.place.searched, cursor: "", count: 0, done: 0 };
    this.tree.clear();
    this.list();
  }

  /** Lists further keys, and shows them as they come. */
  async list() {
    const { listing } = this;
    const { search, database } = listing;
    const until = listing.count + STEP;
    let drawnAt = -Infinity;
    this.more.hidden = true;
    if (!listing.count) fill(this.told, "Searching …");
    try {
      do {
        const page = await get("/v1/browse/keys", { search, database, cursor: listing.cursor });
        if (listing !== this.listing || !this.root.isConnected) return;
        this.offer(page.databases);
        for (const [at, keys] of Object.entries(page.keys)) {
          this.tree.add(Number(at), keys);
          listing.count += keys.length;
        }
        Object.assign(listing, { cursor: page.cursor, done: page.done });
        fill(this.told, `Searching … ${total(listing)}`);
        if (listing.count && performance.now() > drawnAt + REDRAW_MS) {
          this.tree.draw();
          drawnAt = performance.now();
        }
      } while (listing.cursor && listing.count < until);
      fill(this.told, total(listing));
    } catch (error) {
      if (listing !== this.listing) return;
      const what = listing.count ? "the rest of the keys" : "the keys";
      fill(this.told, failure(error, `see ${what}`, this.silent));
    }
    this.more.hidden = !listing.cursor || listing.count >= KEYS_MAX;
    this.tree.draw();
  }

  /** Offers the databases that the node has. */
  offer(count) {
    if (this.database.length > count) return;
    this.database.append(...Array.from({ length: count }, (_, at) => element("option", { value: at }, databaseText(at))));
    this.database.value = this.place.searched;
  }
}

/** How many keys there are. Keys are spread evenly over the ring, so a part of it tells the whole. */
function total({ count, cursor, done, search, database }) {
  if (!cursor && !count) return `${search ? "No key matches" : "There are no keys"}${database ? ` in database ${databaseText(database)}` : ""}.`;
  if (!cursor) return counted(count, "key");
  if (count < 100 || !done) return `${number(count)} so far`;
  const estimate = Math.max(count, Number((count / done).toPrecision(2)));
  return `${number(count)} of about ${number(estimate)} keys${count >= KEYS_MAX ? ". Search to see others." : ""}`;
}
