// The state of the cluster in one line: above every page, and in the title and icon of the tab.

import { element, fill } from "./dom.js";
import { byCause } from "./findings.js";
import { counted, number, span } from "./format.js";

const line = document.getElementById("summary");
const banner = document.getElementById("faults");
const icon = document.querySelector("link[rel=icon]");

/**
 * `body` is the overview, or null before the first one. `page` is the name of the page, `stale` says why
 * `body` is out of date, and `hasFindings` whether the page itself lists the findings.
 */
export function showSummary(body, { page, stale, hasFindings }) {
  const { level, verdict, headline = "" } = stale ? { level: "bad", verdict: stale } : healthOf(byCause(body?.findings ?? []));
  const facts = body && !stale ? factsOf(body) : [];
  const [first, ...rest] = stale ? [stale] : facts;
  const title = [body?.faults.length && "Drill", level === "bad" ? `⚠ ${first}` : first, headline, ...rest, page].filter(Boolean).join(" · ");
  document.title = title ? `${title} – HyperCache` : "HyperCache";
  const picture = level === "bad" ? "/console/alert.svg" : "/console/icon.svg";
  if (icon.getAttribute("href") !== picture) icon.setAttribute("href", picture);
  line.hidden = !body && !stale;
  line.className = level;
  fill(line, [
    element("strong", { class: "verdict" }, verdict),
    ...facts.map((each) => element("span", {}, each)),
    ...(headline && !hasFindings ? [element("a", { href: "#/" }, headline)] : []),
  ]);
  showFaults(body?.faults ?? []);
  banner.classList.toggle("stale", Boolean(stale));
}

/** Says on every page that the trouble may be a drill. */
function showFaults(faults) {
  const items = faults.map(({ text, left_s: left, renewed }) => element("li", {}, `${text} (${renewed ? "renewed by a scenario" : left === null ? "until it is cleared" : `${span(left)} left`})`));
  banner.hidden = !faults.length;
  fill(banner, [
    element("p", {}, element("strong", {}, `Drill: ${counted(faults.length, "injected fault")}. `), "To end it, run ", element("code", {}, "hypercache fault clear"), "."),
    element("ul", {}, ...items),
  ]);
}

/** Counts the root causes, which are sorted by severity. */
function healthOf(findings) {
  const [problems, warnings] = ["WRONG", "LOOK"].map((word) => findings.filter((each) => each.word === word).length);
  if (!problems && !warnings) return { level: "well", verdict: "Healthy" };
  const counts = [problems && counted(problems, "problem"), warnings && counted(warnings, "warning")];
  return { level: problems ? "bad" : "warn", verdict: counts.filter(Boolean).join(", "), headline: findings[0].headline };
}

function factsOf({ summary, nodes, ring, last_change: ended }) {
  const { releases } = summary;
  return [
    `${summary.nodes_up} of ${counted(summary.nodes, "node")} up`,
    keysText(summary),
    storageOf(nodes.filter((each) => each.copies && !each.error)),
    `${releases.length > 1 ? "releases" : "release"} ${releases.join(", ")}`,
    ring.change ? "ring change under way" : ended?.cancelled && "ring change cancelled",
  ].filter(Boolean);
}

/** The keys of ordered databases are named apart, since the rows of the nodes cannot count them. */
function keysText({ keys, cache_keys: cached, ordered_keys: ordered, is_estimate: isEstimate }) {
  const about = (count) => (isEstimate ? `about ${counted(Number(count.toPrecision(2)), "key")}` : counted(count, "key"));
  if (cached === null) return "keys cannot be counted";
  if (ordered === null) return `${about(cached)} in the cache, ordered databases cannot be counted`;
  return ordered ? `${about(keys)} (${isEstimate ? "" : `${number(cached)} in the cache, `}${number(ordered)} in ordered databases)` : about(keys);
}

/** Which of the owners that answer have a disk that works. */
function storageOf(owners) {
  if (!owners.length) return "";
  if (!owners.some((each) => each.disk || each.unanswered.includes("journal"))) return "in memory only";
  const saving = owners.filter((each) => each.disk && !each.health.disk).length;
  return saving === owners.length ? "saved to disk" : `${saving} of ${owners.length} save to disk`;
}
