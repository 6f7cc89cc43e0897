// Requests to the monitor. Every function takes an AbortSignal that ends it when its view is closed.

const TOKEN_CODES = ["unauthorized", "forbidden"];
const OPERATOR_PATH = /^(operator|admin)\//;
const MEMBER_PATH = /^(member|orders|fills|balances|positions|statement)\b/;
const VERDICT_STATUSES = [400, 409, 422]; // these depend on the request itself
const ADMISSION_CODES = ["THROTTLED", "GATE_CLOSED", "NOT_ENTITLED"]; // but these depend on the moment
const TEACHER_PATH = /^game\/(?!player\?|invitation)/;
const TIMEOUT_MS = 30_000; // longer than the venue lets a member's or a public read take
export const STATUS_TIMEOUT_MS = 5000; // for a poll that the venue answers from memory, and that must show an outage
const RETRY_MS = 1000;
const UNEXECUTED_CODES = ["not_ready", "overloaded"];
const REPEAT_MS = 15_000; // how long after a click its request may be sent again (decision 166)
const ATTEMPT_MS = 15_000; // longer than the venue lets a request wait
const SAVE_MS = 60_000; // a browser may first ask where to save a file
const MAX_READS = 4; // a browser has six connections to a host, and an order must find a free one

/** A failed request. `status` is 0 if the venue did not respond. */
export class ApiError extends Error {
  /** For a request that was repeated: whether none of its attempts can have taken effect. */
  verdict = null;

  constructor(status, code, message, outcome = null) {
    super(message);
    this.status = status;
    this.code = code;
    this.outcome = outcome;
  }

  /** Whether the venue has rejected the request. Otherwise it, or an earlier attempt, may have taken effect. */
  get isFinal() {
    return this.verdict ?? (this.status >= 400 && this.status < 500 && this.status !== 429);
  }

  /** Whether the rejection of a retry also holds for the earlier attempts. A token may have been valid then. */
  get isFinalForRetry() {
    return VERDICT_STATUSES.includes(this.status) && !ADMISSION_CODES.includes(this.code);
  }
}

/** Return a key for the browser's storage, which venues under different paths of one host would otherwise share. */
export function storageKey(name) {
  const { pathname } = new URL(".", document.baseURI);
  return pathname === "/" ? name : `${name}:${pathname}`;
}

function storedToken(name) {
  const key = storageKey(name);
  return {
    get: () => sessionStorage.getItem(key),
    set: (value) => sessionStorage.setItem(key, value),
    clear: () => sessionStorage.removeItem(key),
  };
}

export const operatorToken = storedToken("ordinal-token");
export const memberToken = storedToken("ordinal-member-token");

/** Return a new identifier. `crypto.randomUUID` would need HTTPS. */
export function randomId() {
  return [...crypto.getRandomValues(new Uint8Array(8))].map((byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** Return the header with the token for a path. A public read needs none, but is then not metered by address. */
function authorize(path, method = "GET") {
  const hasUse = MEMBER_PATH.test(path) || method === "GET";
  const prefersOperator = path.startsWith("pipeline") && operatorToken.get(); // a game hides it from its players
  const isOperators = OPERATOR_PATH.test(path) || TEACHER_PATH.test(path) || prefersOperator;
  const token = isOperators ? operatorToken.get() : hasUse && memberToken.get();
  return token ? { Authorization: `Bearer ${token}` } : {};
}

/** Return the subprotocols that carry a token in the feed's handshake, so that a full venue keeps a place for it. */
export function listSubprotocols() {
  const token = memberToken.get() ?? operatorToken.get();
  if (!token) return [];
  const base64 = btoa(String.fromCharCode(...new TextEncoder().encode(token)));
  return ["ordinal", `bearer.${base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`];
}

let reads = 0;
const waitingReads = [];

/** Run `read` once fewer than MAX_READS are in progress. */
async function inTurn(read) {
  if (reads < MAX_READS) reads++;
  else await new Promise((resolve) => waitingReads.push(resolve));
  try {
    return await read();
  } finally {
    if (waitingReads.length) waitingReads.shift()();
    else reads--;
  }
}

async function request(path, options, read = (response) => response.json()) {
  const headers = { ...authorize(path, options.method), ...options.headers };
  let response, body;
  try {
    response = await fetch(`api/v1/${path}`, { ...options, headers });
    body = await (response.ok ? read(response) : response.json());
  } catch {
    throw new ApiError(0, "unreachable", "The venue does not respond.");
  }
  if (!response.ok) throw new ApiError(response.status, body.code, body.message, body.outcome);
  return body;
}

/** GET JSON, and give up once nothing has arrived for `timeoutMs`. A long list can take minutes on a slow link. */
async function requestUntilSilent(target, signal, timeoutMs) {
  const silence = new AbortController();
  let timer;

  function restartTimer() {
    clearTimeout(timer);
    timer = setTimeout(() => silence.abort(), timeoutMs);
  }

  async function read(response) {
    const [reader, decoder] = [response.body.getReader(), new TextDecoder()];
    let text = "";
    for (;;) {
      restartTimer();
      const { done, value } = await reader.read();
      if (done) return JSON.parse(text);
      text += decoder.decode(value, { stream: true });
    }
  }

  restartTimer();
  try {
    return await request(target, { signal: AbortSignal.any([signal, silence.signal]) }, read);
  } finally {
    clearTimeout(timer);
  }
}

/** GET a path below /api/v1/ and return its JSON. Throws ApiError, or the signal's reason once it is aborted. */
export async function get(path, query, signal, timeoutMs = TIMEOUT_MS) {
  const isOperators = OPERATOR_PATH.test(path);
  const target = `${path}?${new URLSearchParams(query)}`;
  try {
    // The monitor limits the time of operator queries, some of which are slow.
    return await inTurn(() => (isOperators ? request(target, { signal }) : requestUntilSilent(target, signal, timeoutMs)));
  } catch (error) {
    signal.throwIfAborted();
    if (error.code === "overloaded") return sleep(RETRY_MS).then(() => get(path, query, signal, timeoutMs));
    if (isOperators && TOKEN_CODES.includes(error.code))
      dispatchEvent(new CustomEvent("unauthorized", { detail: error }));
    throw error;
  }
}

/** GET a path below /api/v1/, and save the response as a file. Throws ApiError. */
export async function download(path, query, name) {
  const file = await request(`${path}?${new URLSearchParams(query)}`, {}, (response) => response.blob());
  const fileName = name.replace(/[\s\\/:*?"<>|]+/g, " ").trim(); // a browser would turn these characters into "_"
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(file), download: fileName });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), SAVE_MS);
}

/** Send a request that changes something, and return its JSON. `body` is text. Throws ApiError. */
export function send(method, path, body, headers) {
  return request(path, { method, body, headers });
}

/** Like `send`, for a member's request that takes effect only once. It is repeated for a while if it has no outcome. */
export async function sendUntilAnswered(method, path, body) {
  const [headers, end] = [authorize(path, method), Date.now() + REPEAT_MS];
  let isInDoubt = false;
  for (;;) {
    try {
      return await request(path, { method, body, headers, signal: AbortSignal.timeout(ATTEMPT_MS) });
    } catch (error) {
      const isRejected = error.isFinal;
      isInDoubt ||= !isRejected && !UNEXECUTED_CODES.includes(error.code);
      error.verdict = !isInDoubt || error.isFinalForRetry;
      if (isRejected) throw error;
      await sleep(RETRY_MS * (0.5 + Math.random()));
      if (Date.now() > end) throw error;
    }
  }
}

/** Exchange the code of a sign-in link for a token, and keep that. Throws an Error with a message for the user. */
export async function signIn(code) {
  operatorToken.set((await send("POST", `sign-in?${new URLSearchParams({ code })}`)).secret);
}

/** Run `task` once. An ApiError goes to `onError`. */
export async function attempt(task, onError, signal) {
  try {
    await task();
  } catch (error) {
    if (signal.aborted) return;
    if (!(error instanceof ApiError)) throw error;
    onError(error);
  }
}

/** Run `task` repeatedly, with a pause of `intervalMs`, while the page is visible. */
export async function poll(task, onError, intervalMs, signal) {
  while (!signal.aborted) {
    if (!document.hidden) await attempt(task, onError, signal);
    await sleep(intervalMs);
  }
}

export function sleep(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
