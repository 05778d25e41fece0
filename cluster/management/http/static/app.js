// Shows the page that the address names, and renews the data of the cluster.

import { drafts, keepToken, overview, Refused, token, watchToken } from "./api.js";
import { fill } from "./dom.js";
import { clock, visible } from "./format.js";
import { OverviewPage } from "./overview.js";
import { otherConsoles } from "./parts.js";
import { showSummary } from "./summary.js";

const AGAIN_MS = 3000;
const BACKGROUND_MS = 30000; // the title of a hidden tab has to stay true, too
const pages = new Map([["", OverviewPage]]);

const main = document.getElementById("main");
const trouble = document.getElementById("trouble");
const fresh = document.getElementById("fresh");
const signIn = document.getElementById("sign-in");
const tokenInput = document.getElementById("token");
const identity = document.getElementById("identity");

let page = null;
let shown = null;
let latest = null;
let title = "";
let stale = ""; // why `latest` is out of date
let timer = 0;
let isComplete = false;
let shownToken = token();
let visit = window.history.state?.visit ?? Math.random(); // marks the history entries of the present token

/** Adds the pages that the first view does not need. */
export function addPages(more) {
  for (const [name, type] of Object.entries(more)) pages.set(name, type);
  isComplete = true;
  route();
}

/** Shows the page of the present address. */
function route() {
  if ((window.history.state?.visit ?? visit) !== visit) window.history.replaceState(null, "", "#/"); // it may name another user's key
  const [name, ...rest] = location.hash.replace(/^#\/?/, "").split("/").map(decoded);
  if (shown === location.hash || !(pages.has(name) || isComplete)) return;
  shown = location.hash;
  page?.close?.();
  for (const each of document.querySelectorAll("dialog:not(#sign-in)")) each.close(); // it asks about the page that is left
  page = new (pages.get(name) ?? OverviewPage)(...rest);
  title = name === "request" ? "Request" : rest[0] ?? "";
  for (const link of document.querySelectorAll("nav a")) {
    const isHere = link.hash.replace(/^#\/?/, "") === name;
    if (isHere) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
    if (isHere) title = link.textContent;
  }
  summarize();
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

function summarize() {
  showSummary(latest, { page: title, stale, hasFindings: page instanceof OverviewPage });
  main.classList.toggle("stale", Boolean(stale));
}

function show() {
  if (!page) return; // its file still loads
  if (token()) window.history.replaceState({ visit }, "");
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
    stale = "";
    trouble.hidden = true;
    fill(document.getElementById("cluster"), latest.cluster === "default" ? "" : latest.cluster);
    fill(fresh, `seen from ${latest.node} at ${clock(latest.at_ms)}`);
    show();
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    stale = error.status ? "No current data" : "No connection";
    fill(trouble, troubleText(error));
    trouble.hidden = false;
    if (!error.status && latest) page?.lose?.(latest.node);
  } finally {
    summarize();
    clearTimeout(timer); // another call may have set it meanwhile
    timer = setTimeout(renew, document.hidden ? Math.max(waitMs, BACKGROUND_MS) : waitMs);
  }
}

function troubleText(error) {
  if (!latest) return `${error.message} Retrying …`;
  const what = error.status ? error.message : `Node ${latest.node}, which serves this console, does not answer.`;
  return [`${what} The figures below are from ${clock(latest.at_ms)}. Retrying … `, ...otherConsoles(latest)];
}

/** Discards everything that was loaded with the previous token. */
function startOver(rejection) {
  clearTimeout(timer);
  page?.close?.();
  page = shown = latest = null;
  shownToken = token();
  visit = Math.random();
  stale = rejection ? "Not signed in" : "";
  trouble.hidden = true;
  for (const each of [main, trouble, fresh, document.getElementById("cluster")]) each.replaceChildren();
  for (const each of document.querySelectorAll("dialog:not(#sign-in)")) each.remove();
  fill(identity, token() ? "Sign out …" : "Sign in");
  route();
  if (rejection) ask(rejection);
  else renew();
}

function ask(reason) {
  identity.hidden = false;
  fill(document.getElementById("sign-in-reason"), reason);
  document.getElementById("forget").hidden = !token();
  if (!signIn.open) signIn.showModal();
}

signIn.addEventListener("submit", (event) => {
  event.preventDefault();
  const typed = tokenInput.value.trim();
  const [odd] = typed.match(/[^ -~]/u) ?? []; // a browser cannot send it in a header
  if (odd) {
    ask(`This token is invalid: it contains the character ${visible(odd)}. Paste it again, without quotes or formatting.`);
    return;
  }
  signIn.close();
  keepToken(typed);
});
signIn.addEventListener("close", () => {
  tokenInput.value = "";
});
signIn.addEventListener("cancel", () => {
  if (!latest) renew(); // the cluster may allow anonymous access
});
document.getElementById("forget").addEventListener("click", () => {
  signIn.close();
  keepToken("");
});
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault(); // the address names the page
  main.focus();
});
identity.addEventListener("click", () => ask(drafts.size ? "Changing the token discards your unsaved edits." : ""));
identity.hidden = !token();
if (token()) fill(identity, "Sign out …");
watchToken(startOver);
window.addEventListener("pageshow", () => {
  if (token() !== shownToken) keepToken(token()); // the browser has restored this page from its cache
});
window.addEventListener("beforeunload", (event) => {
  if (drafts.size) event.preventDefault(); // the browser then asks before it discards them
});
window.addEventListener("hashchange", route);
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && !signIn.open) renew();
});

route();
renew();
