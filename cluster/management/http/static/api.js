// Sends requests to this node. The user's token stays in this tab.
//
// A request belongs to the token that it was sent with. Once that token is replaced or rejected, the
// request is aborted and its promise never settles, so no page can show its answer to the next user.

const TOKEN = "hypercache-token";
const TIMEOUT_MS = 30000;
const OVERVIEW_TIMEOUT_MS = 10000; // until then, the page shows old figures as current

let session = new window.AbortController();
let onTokenChange = null;

/** Unsaved edits by key. They outlive their page, but not the token. */
export const drafts = new Map();

/** A request failed: `status` is that of HTTP, 0 if there was no answer. */
export class Refused extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
    this.mayHaveEffect = [0, 500, 502, 504].includes(status);
  }
}

export function token() {
  return sessionStorage.getItem(TOKEN) ?? "";
}

/** Replaces the token. `rejection` says why the user has to sign in. */
export function keepToken(value, rejection = "") {
  if (value) sessionStorage.setItem(TOKEN, value);
  else sessionStorage.removeItem(TOKEN);
  drafts.clear();
  session.abort();
  session = new window.AbortController();
  onTokenChange(rejection);
}

/** Calls `listener` with the `rejection` whenever the token is replaced. */
export function watchToken(listener) {
  onTokenChange = listener;
}

/** GET a path; `query` has its parameters. */
export function get(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
  const search = new URLSearchParams(given).toString();
  return bodyOf(send(search ? `${path}?${search}` : path, TIMEOUT_MS));
}

/** The state of the cluster. The first answer is asked for while the other files still load. */
export function overview() {
  const sent = early ?? askOverview();
  early = null;
  return bodyOf(sent);
}

function askOverview() {
  return send("/cluster/overview", OVERVIEW_TIMEOUT_MS);
}

/** POST an object to a path. */
export function post(path, body) {
  return bodyOf(send(path, TIMEOUT_MS, { method: "POST", body: JSON.stringify(body) }));
}

/** Resolves to the status and body of the answer, and the signal of the session that asked. */
async function send(address, timeoutMs, options = {}) {
  const asker = session.signal;
  const signal = AbortSignal.any([asker, AbortSignal.timeout(timeoutMs)]);
  const headers = { accept: "application/json" };
  if (token()) headers.authorization = `Bearer ${token()}`;
  try {
    const response = await fetch(address, { ...options, signal, headers, cache: "no-store", credentials: "same-origin" });
    const { ok, status } = response;
    if (response.headers.get("retry-after") === "0" && !options.method) return await send(address, timeoutMs); // a long search continues
    const body = ok && status !== 204 ? await response.json() : await response.json().catch(() => null);
    return { asker, ok, status, body };
  } catch {
    return { asker, ok: false, status: 0, body: { message: "This node does not answer." } };
  }
}

async function bodyOf(sent) {
  const { asker, ok, status, body } = await sent;
  if (status === 401 && !asker.aborted) keepToken("", token() ? `The node rejected this token: ${body?.message ?? "it is invalid"}` : "This cluster requires a token.");
  if (asker.aborted) return new Promise(() => {});
  if (ok) return body;
  throw new Refused(status, body?.message ?? `The node answered ${status}.`);
}

let early = askOverview();
