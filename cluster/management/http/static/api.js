// Asks this node. The token of the user stays in this tab.

const TOKEN = "hypercache-token";
const TIMEOUT_MS = 30000;
const OVERVIEW_TIMEOUT_MS = 10000; // until then, the page shows old figures as current

/** The node refused a request: `status` is that of HTTP, 0 if there was no answer. */
export class Refused extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export function token() {
  return sessionStorage.getItem(TOKEN) ?? "";
}

export function keepToken(value) {
  if (value) sessionStorage.setItem(TOKEN, value);
  else sessionStorage.removeItem(TOKEN);
}

/** GET a path; `query` has its parameters. */
export function get(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
  const search = new URLSearchParams(given).toString();
  return ask(search ? `${path}?${search}` : path, {});
}

/** The state of the cluster. The first answer is asked for while the other files still load. */
export function overview() {
  const answer = early ?? askOverview();
  early = null;
  return answer;
}

function askOverview() {
  return ask("/cluster/overview", { signal: AbortSignal.timeout(OVERVIEW_TIMEOUT_MS) });
}

/** POST an object to a path. */
export function post(path, body) {
  return ask(path, { method: "POST", body: JSON.stringify(body) });
}

async function ask(address, options) {
  const headers = { accept: "application/json" };
  if (token()) headers.authorization = `Bearer ${token()}`;
  let response;
  try {
    response = await fetch(address, {
      signal: AbortSignal.timeout(TIMEOUT_MS),
      ...options,
      headers,
      cache: "no-store",
      credentials: "same-origin",
    });
  } catch {
    throw new Refused(0, "This node does not answer.");
  }
  const body = await response.json().catch(() => null);
  if (response.ok) return body;
  throw new Refused(response.status, body?.message ?? `The node answered ${response.status}.`);
}

let early = askOverview();
early.catch(() => {}); // whoever takes it hears of the error
