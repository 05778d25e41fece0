// Shows the page that the address names, and renews the data of the cluster.

import { keepToken, overview, Refused, token } from "./api.js";
import { fill } from "./dom.js";
import { OverviewPage } from "./overview.js";

const AGAIN_MS = 3000;
const pages = new Map([["", OverviewPage]]);

const main = document.getElementById("main");
const trouble = document.getElementById("trouble");
const fresh = document.getElementById("fresh");
const signIn = document.getElementById("sign-in");
const identity = document.getElementById("identity");

let page = null;
let shown = null;
let latest = null;
let timer = 0;
let isComplete = false;

/** Adds the pages that the first view does not need. */
export function addPages(more) {
  for (const [name, type] of Object.entries(more)) pages.set(name, type);
  isComplete = true;
  route();
}

/** Shows the page of the present address. */
function route() {
  const [name, ...rest] = location.hash.replace(/^#\/?/, "").split("/").map(decoded);
  if (shown === location.hash || !(pages.has(name) || isComplete)) return;
  shown = location.hash;
  page?.close?.();
  page = new (pages.get(name) ?? OverviewPage)(...rest);
  let title = rest[0] ?? "";
  for (const link of document.querySelectorAll("nav a")) {
    const isHere = link.hash.replace(/^#\/?/, "") === name;
    if (isHere) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
    if (isHere) title = link.textContent;
  }
  document.title = title ? `${title} – HyperCache` : "HyperCache";
  if (latest) show();
  window.scrollTo(0, 0);
}

function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part; // an address that somebody has cut
  }
}

function show() {
  if (!page) return; // its file still loads
  page.update(latest);
  if (page.root.parentElement === main) return;
  const hadFocus = main.contains(document.activeElement);
  main.replaceChildren(page.root);
  if (hadFocus) main.focus({ preventScroll: true }); // the link that led here is gone
}

/** Asks for the state of the cluster, and again after the interval that the node names. */
async function renew() {
  clearTimeout(timer);
  let waitMs = AGAIN_MS;
  try {
    latest = await overview();
    waitMs = 1000 * latest.interval_s;
    trouble.hidden = true;
    fill(document.getElementById("cluster"), latest.cluster === "default" ? "" : latest.cluster);
    fill(fresh, `as ${latest.node} sees it`);
    show();
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    if (error.status === 401) {
      ask(error.message);
      return;
    }
    fill(trouble, `${error.message} This page asks again every few seconds.`);
    trouble.hidden = false;
  } finally {
    if (!signIn.open && !document.hidden) timer = setTimeout(renew, waitMs);
  }
}

function ask(reason) {
  identity.hidden = false;
  fill(document.getElementById("sign-in-reason"), token() ? `The node refuses this token: ${reason}` : "");
  signIn.returnValue = "";
  if (!signIn.open) signIn.showModal();
}

signIn.addEventListener("close", () => {
  const input = document.getElementById("token");
  if (signIn.returnValue === "use") keepToken(input.value.trim());
  input.value = "";
  renew();
});
document.getElementById("forget").addEventListener("click", () => {
  keepToken("");
  signIn.close("");
});
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault(); // the address names the page
  main.focus();
});
identity.addEventListener("click", () => ask(""));
identity.hidden = !token();
window.addEventListener("hashchange", route);
document.addEventListener("visibilitychange", () => {
  if (!document.hidden) renew();
});

route();
renew();
