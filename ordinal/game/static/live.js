// What the screens know of the game, the market and the news, and whether that is current.
// Ages are measured with Date.now(), because performance.now() may stand still while a phone sleeps.

import { attempt, get, poll, STATUS_TIMEOUT_MS } from "../api.js";
import { subscribe } from "../feed.js";

const POLL_MS = 1000;
const TICK_MS = 100;
const STALE_MS = 4000; // both the polled state and the market's heartbeat arrive every second
const CLOCK_JITTER_MS = 400; // a smaller difference is the network's delay, and would make the seconds stutter
export const DEPTH = 5;
const KEPT_CANDLES = 900;
const KEPT_NEWS = 100;

// Phones with iOS 16 lack this, and a class has some.
AbortSignal.any ??= (signals) => {
  const controller = new AbortController();
  for (const signal of signals) {
    if (signal.aborted) controller.abort(signal.reason);
    signal.addEventListener("abort", () => controller.abort(signal.reason), { signal: controller.signal });
  }
  return controller.signal;
};

/** The polled state of one of the game's routes. It calls `onChange` for a new state, and as the clock ticks. */
export class LiveGame {
  /** The route's latest response, or null. */
  state = null;
  /** The ApiError of the latest request, if that failed. */
  error = null;
  #receivedAt = 0;
  #endsAt = 0;
  #requests = 0;
  #accepted = 0;

  constructor(path, onChange, signal) {
    this.path = path;
    this.onChange = onChange;
    this.signal = signal;
    let shown;
    const timer = setInterval(() => {
      const [before, now] = [shown, `${this.isLive} ${this.seconds}`];
      if ((shown = now) !== before) onChange();
    }, TICK_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
    const wake = () => {
      onChange(); // what the screen showed before is no longer current
      this.refresh();
    };
    document.addEventListener("visibilitychange", () => document.hidden || wake(), { signal });
    poll(() => this.refresh(), null, POLL_MS, signal);
  }

  /** The GameState, which the states of a player and of the teacher contain. */
  get game() {
    return this.state?.phase ? this.state : this.state?.game;
  }

  get isLive() {
    return this.error === null && Math.abs(Date.now() - this.#receivedAt) < STALE_MS;
  }

  get isRefused() {
    return this.error?.status === 401 || this.error?.status === 403;
  }

  /** The whole seconds that are left in the round, or null if that is not known. */
  get seconds() {
    if (!this.isLive) return null;
    const { phase, remaining_ms } = this.game;
    return Math.max(0, Math.ceil((phase === "running" ? this.#endsAt - Date.now() : remaining_ms) / 1000));
  }

  /** Request the state now. */
  async refresh() {
    const number = ++this.#requests;
    const onError = (error) => {
      if (number < this.#accepted) return;
      this.error = error;
      this.onChange();
    };
    const load = async () => this.accept(await get(this.path, {}, this.signal, STATUS_TIMEOUT_MS), number);
    await attempt(load, onError, this.signal);
  }

  /** Take the state of a response, unless that of a later request has overtaken it. */
  accept(state, number = ++this.#requests) {
    if (number < this.#accepted) return;
    [this.state, this.error, this.#accepted, this.#receivedAt] = [state, null, number, Date.now()];
    const endsAt = Date.now() + this.game.remaining_ms;
    if (Math.abs(endsAt - this.#endsAt) > CLOCK_JITTER_MS) this.#endsAt = endsAt;
    this.onChange();
  }
}

/** One contract's order book, and its last price in each second. */
export class LiveMarket {
  #feed = null;
  #heardAt = 0;
  #prices = new Map();
  #loaded = {};

  constructor(symbol, onChange, signal) {
    this.symbol = symbol;
    this.onChange = onChange;
    this.signal = signal;
    subscribe(symbol, DEPTH, (feed) => this.#receive(feed), signal);
  }

  /** The book, or null unless it is current. */
  get book() {
    const { connected, book } = this.#feed ?? {};
    return connected && !book.stale && Date.now() - this.#heardAt < STALE_MS ? book : null;
  }

  /** Pairs of seconds since 1970 and a price, oldest first. */
  get prices() {
    return [...this.#prices].sort(([left], [right]) => left - right);
  }

  #receive(feed) {
    [this.#feed, this.#heardAt] = [feed, Date.now()];
    const { book, connected } = feed;
    // A snapshot has only the latest trades, and a bust changes the past.
    if (connected && (book !== this.#loaded.book || book.amendedAt !== this.#loaded.amendedAt)) this.#load(book);
    if (connected) this.#addTrades();
    this.onChange();
  }

  #addTrades() {
    for (const { time, price, note } of this.#feed.book.trades) {
      if (note !== "Busted") this.#prices.set(Math.floor(Date.parse(time) / 1000), Number(price));
    }
  }

  #load(book) {
    this.#loaded = { book, amendedAt: book.amendedAt };
    const load = async () => {
      const { candles } = await get(
        "candles",
        { symbol: this.symbol, interval: "1s", limit: KEPT_CANDLES },
        this.signal,
      );
      this.#prices = new Map(candles.map(({ start, close }) => [Date.parse(start) / 1000, Number(close)]));
      this.#addTrades();
      this.onChange();
    };
    attempt(load, () => (this.#loaded = {}), this.signal);
  }
}

/** Return the latest news for all and, with a member's token, its own. Throws ApiError. */
export async function fetchNews(signal) {
  return (await get("news", { limit: KEPT_NEWS }, signal)).news;
}

/** Return the items of the game's current round, newest first. */
export function selectNews(items, { round_listed_at }) {
  const timeOf = ({ time }) => Date.parse(time);
  return items.filter((it) => timeOf(it) >= Date.parse(round_listed_at)).sort((a, b) => timeOf(b) - timeOf(a));
}

/** Keep the returned array equal to the latest news. */
export function pollNews(onChange, signal) {
  const items = [];
  const load = async () => {
    items.splice(0, Infinity, ...(await fetchNews(signal)));
    onChange();
  };
  poll(load, () => {}, POLL_MS, signal);
  return items;
}
