// The keys of the cluster: a search, the tree of the keys that it finds, and one key with its value.

import { get } from "./api.js";
import { element, fill } from "./dom.js";
import { clock, counted, databaseText, keyBase64, keyBytes, keyFrom, number } from "./format.js";
import { KeyTree } from "./keys-tree.js";
import { failure, KeyView, nameSilentOwners } from "./keys-value.js";
import { field, staleText } from "./parts.js";

const STEP = 200000; // keys that are listed until the user asks for more
const KEYS_MAX = 600000;
const REDRAW_MS = 1500;
const NO_NAME = "-"; // Redis allows an empty key

const browsers = new WeakMap(); // by root element, so that a browser is dropped with its page

/** The address is #/keys/KEY/DATABASE OF THE KEY/SEARCH/SEARCHED DATABASE/PATTERN, with the key in base64. */
export class KeysPage {
  constructor(key = "", database = "", search = "", searched = "", pattern = "") {
    this.browser = browsers.get(document.querySelector("main > .keys")) ?? new KeyBrowser(); // choosing a key keeps the list
    browsers.set(this.browser.root, this.browser);
    const chosen = key ? { key: key === NO_NAME ? "" : keyFrom(key), database: Number(database) || 0 } : null;
    this.place = { chosen, search, searched, pattern };
    this.root = this.browser.root;
  }

  update(overview) {
    this.browser.show(this.place, overview);
  }
}

function address({ chosen, search, searched, pattern }) {
  const key = chosen ? keyBase64(chosen.key) || NO_NAME : "";
  const parts = [key, chosen?.database || "", search, searched, pattern].map(encodeURIComponent);
  return `#/keys/${parts.join("/")}`.replace(/\/+$/, "");
}

function isSameSearch(one, other) {
  return ["search", "searched", "pattern"].every((name) => one[name] === other[name]);
}

/** A new walk through the keys. The node takes a text with wildcards as a pattern, so a prefix has them escaped. */
function listingOf({ search, searched, pattern }) {
  const raw = keyBytes(pattern ? search.replaceAll("\\x5c", "$&$&") : search);
  const sent = pattern || !/[*?[]/.test(raw) ? raw : `${raw.replace(/[*?[\\]/g, "\\$&")}*`;
  return { search: sent, database: searched, cursor: "", count: 0, done: 0, pages: [], at: Date.now() };
}

class KeyBrowser {
  constructor() {
    this.input = element("input", { type: "search", placeholder: "user:42", spellcheck: "false", autocomplete: "off", autocapitalize: "off" });
    this.database = element("select", { on: { change: (event) => this.search(event) } }, element("option", { value: "" }, "All"));
    this.pattern = element("input", { type: "checkbox", on: { change: (event) => this.search(event) } });
    const form = element(
      "form",
      { class: "key-search", role: "search", on: { submit: (event) => this.search(event) } },
      field("Key prefix", this.input),
      field("Redis database", this.database),
      element("button", { class: "first" }, "Search"),
      element("label", { class: "quiet" }, this.pattern, " Redis pattern, such as user:*:name"),
    );
    this.told = element("div", { role: "status", class: "total" });
    this.trouble = element("div", { role: "status", class: "told" });
    this.more = element("button", { type: "button", hidden: true, on: { click: () => this.list(this.shown) } }, "List more");
    const refresh = element("button", { type: "button", on: { click: () => this.refresh() } }, "Refresh");
    this.tree = new KeyTree((chosen) => address({ ...this.place, chosen }));
    this.view = new KeyView((chosen, reading) => this.tree.learn(chosen, reading));
    this.back = element("a", { class: "to-list" }, "← Keys");
    const head = element("div", { class: "list-head" }, this.told, this.more, refresh);
    const list = element("section", { class: "key-list", "aria-label": "Keys" }, form, head, this.trouble, this.tree.root);
    this.root = element("div", { class: "keys" }, list, element("div", { class: "key-pane" }, this.back, this.view.root));
  }

  show(place, overview) {
    const before = this.place;
    this.place = place;
    this.silent = overview.nodes.filter((each) => each.copies && each.error).map((each) => each.id);
    Object.assign(this.view, { silent: this.silent, isAdmin: overview.is_admin });
    nameSilentOwners(this.root, this.silent);
    this.tree.tick();
    if (place === before) {
      this.view.check();
      if (this.listing.mayRecover) this.list(this.listing);
      return;
    }
    this.root.classList.toggle("has-key", Boolean(place.chosen));
    this.back.href = address({ ...place, chosen: null });
    this.input.value = place.search;
    this.pattern.checked = Boolean(place.pattern);
    if (!before || !isSameSearch(place, before)) this.begin();
    this.database.value = place.searched;
    this.tree.choose(place.chosen);
    this.view.show(place.chosen);
  }

  search(event) {
    event.preventDefault();
    const wanted = { chosen: null, search: this.input.value, searched: this.database.value, pattern: this.pattern.checked ? "pattern" : "" };
    if (isSameSearch(wanted, this.place)) this.list(listingOf(wanted));
    location.hash = address(wanted);
  }

  refresh() {
    this.list(listingOf(this.place));
    this.view.refresh();
  }

  begin() {
    this.shown = null;
    this.tree.forget();
    this.tree.draw();
    this.list(listingOf(this.place));
  }

  /** Lists further keys, and shows them as they come. A refresh replaces the old keys only once it has succeeded. */
  async list(listing) {
    const { search, database } = listing;
    const isRefresh = this.shown && this.shown !== listing;
    const until = listing.count + STEP;
    let drawnAt = -Infinity;
    this.listing = listing;
    this.more.hidden = true;
    if (!listing.mayRecover) fill(this.trouble, []);
    listing.mayRecover = false;
    if (!listing.count) fill(this.told, "Searching …");
    try {
      do {
        const page = await get("/v1/browse/keys", { search_b64: btoa(search), database, cursor: listing.cursor });
        if (listing !== this.listing || !this.root.isConnected) return;
        this.offer(page.databases);
        listing.pages.push(...Object.entries(page.keys));
        listing.count += Object.values(page.keys).flat().length;
        Object.assign(listing, { cursor: page.cursor, done: page.done });
        fill(this.told, `Searching … ${total(listing)}`);
        if (!isRefresh && listing.count && performance.now() > drawnAt + REDRAW_MS) {
          this.draw(listing);
          drawnAt = performance.now();
        }
      } while (listing.cursor && listing.count < until);
      this.draw(listing);
      fill(this.trouble, []);
    } catch (error) {
      if (listing !== this.listing) return;
      listing.mayRecover = ![400, 403].includes(error.status);
      if (!isRefresh && listing.count) this.draw(listing);
      const what = listing.count ? "the rest of the keys" : "the keys";
      fill(this.trouble, isRefresh ? element("p", { class: "warning" }, staleText(error, this.shown.at)) : failure(error, `see ${what}`, this.silent));
    }
    const { shown } = this;
    fill(this.told, shown ? [element("span", {}, total(shown)), element("span", { class: "quiet as-of" }, ` as of ${clock(shown.at)}`)] : []);
    this.more.hidden = !shown?.cursor || shown.count >= KEYS_MAX;
  }

  draw(listing) {
    if (listing !== this.shown) this.tree.forget();
    this.shown = listing;
    for (const [database, keys] of listing.pages.splice(0)) this.tree.add(Number(database), keys);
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
