// The signed-in member's orders, fills and positions, kept current over its event stream (docs/bots/member-api.md).

import { ApiError, attempt, get, memberToken, poll, sleep } from "./api.js";

export const KEPT_FILLS = 100;
const SILENCE_MS = 12_000; // the server sends a heartbeat every five seconds
const RETRY_MS = 1000;
const VALUATION_MS = 2000;
const BOOKING_MS = 300; // the fills of a burst share one read of the positions
const REDRAW_MS = 50;

/** Dispatches "change", "fill", and "settlement" for a payout. It only reads, so a reconnect cannot send an order. */
export class Member extends EventTarget {
  participant = null;
  displayName = null;
  mayTrade = true;
  isLive = false;
  /** Why the venue rejected the token. */
  problem = null;
  /** The open orders, by OrderID. */
  orders = new Map();
  /** Newest first. */
  fills = [];
  /** Whether the search for `fills` ended before the first report. */
  mayHaveOlderFills = false;
  /** The positions that were paid out, newest first. */
  settlements = [];
  /** The positions and PnL, or the ApiError of the request for them. */
  valuation = null;
  /** The ticket's latest client_order_id. If that order has signed in, its fills are in the first snapshot. */
  sentOrder = null;
  /** The orders of the latest events, newest first. */
  #orderEvents = [];
  /** The ExecID of the latest fill, or null without one. It is undefined before the first snapshot. */
  #latestFill;
  /** The ID of the news item about the venue's latest data loss. */
  #latestLoss;
  #signal;
  #redraw = null;
  #booking = null;
  #settled = "recent";

  /** Without `isValued`, it does not request the positions and PnL. */
  constructor(signal, { isValued = true } = {}) {
    super();
    this.#signal = signal;
    this.isValued = isValued;
    if (memberToken.get()) this.#follow();
  }

  signIn(secret) {
    memberToken.set(secret);
    dispatchEvent(new Event("userchange"));
    this.#follow();
  }

  /** Include every settled contract in the positions, and not only the latest. */
  showSettled() {
    this.#settled = "all";
    attempt(() => this.#value(this.#signal), () => {}, this.#signal);
  }

  /** Return an order as its latest event showed it, if that was recent. */
  findLatest(orderId) {
    return this.#orderEvents.find((order) => order.order_id === orderId);
  }

  #changed() {
    this.#redraw ??= setTimeout(() => {
      this.#redraw = null;
      if (!this.#signal.aborted) this.dispatchEvent(new Event("change"));
    }, REDRAW_MS);
  }

  /** Load a snapshot and apply the events after it. Start again after any interruption. */
  async #follow() {
    const rejected = new AbortController();
    const signal = AbortSignal.any([this.#signal, rejected.signal]);
    const onError = (error) => {
      if (error.status !== 401 && error.status !== 403) return;
      this.problem = error.status === 401 ? "The venue does not know this token." : error.message;
      [this.participant, this.orders, this.fills, this.valuation] = [null, new Map(), [], null];
      [this.settlements, this.#latestFill] = [[], undefined];
      memberToken.clear();
      dispatchEvent(new Event("userchange"));
      rejected.abort();
    };
    this.problem = null;
    poll(
      () => this.#value(signal),
      () => {},
      VALUATION_MS,
      signal,
    );
    while (!signal.aborted) {
      await attempt(() => this.#synchronize(signal), onError, signal);
      this.isLive = false;
      this.#changed();
      await sleep(RETRY_MS * (1 + Math.random()));
    }
  }

  async #synchronize(signal) {
    const { participant, may_trade, display_name, data_loss } = await get("member", {}, signal);
    // If the latest fill was lost, all older ones would otherwise be announced as new.
    if (data_loss?.id !== this.#latestLoss) [this.#latestLoss, this.#latestFill] = [data_loss?.id, undefined];
    [this.participant, this.mayTrade, this.displayName] = [participant, may_trade, display_name];
    const { orders, cursor } = await get("orders", {}, signal);
    const { fills, settlements, next, history_removed } = await get("fills", { cursor, limit: KEPT_FILLS }, signal);
    [this.fills, this.settlements] = [fills, settlements];
    this.mayHaveOlderFills = Boolean(next || history_removed);
    const known = fills.findIndex((fill) => fill.exec_id === this.#latestFill);
    const isNew = (fill, index) =>
      this.#latestFill === undefined ? fill.client_order_id === this.sentOrder : known < 0 || index < known;
    fills.filter(isNew).reverse().forEach((fill) => this.#noteFill(fill));
    this.#latestFill = fills[0]?.exec_id ?? null;
    this.orders = new Map(orders.map((order) => [order.order_id, order]));
    this.#changed();
    await readStream(cursor, (message) => this.#receive(message, signal), signal);
  }

  #receive(message, signal) {
    const { type, order, fill, settlement } = message;
    if (type === "authenticated") this.isLive = true;
    if (type === "news") dispatchEvent(new CustomEvent("news", { detail: message }));
    if (order && Number(order.open_quantity)) this.orders.set(order.order_id, order);
    else if (order) this.orders.delete(order.order_id);
    if (order) this.#orderEvents = [order, ...this.#orderEvents.slice(0, KEPT_FILLS - 1)];
    if (fill) this.fills = [fill, ...this.fills.slice(0, KEPT_FILLS - 1)];
    if (fill) this.#noteFill(fill);
    if (settlement) {
      this.settlements = [settlement, ...this.settlements.slice(0, KEPT_FILLS - 1)];
      this.dispatchEvent(new CustomEvent("settlement", { detail: settlement }));
    }
    if (fill || settlement) {
      clearTimeout(this.#booking);
      this.#booking = setTimeout(
        () =>
          attempt(
            () => this.#value(signal),
            () => {},
            signal,
          ),
        BOOKING_MS,
      );
    }
    this.#changed();
  }

  #noteFill(fill) {
    this.#latestFill = fill.exec_id;
    this.dispatchEvent(new CustomEvent("fill", { detail: fill }));
  }

  async #value(signal) {
    if (!this.isValued) return;
    if (this.valuation?.status === 404) return; // the venue has no ledger, or no market data
    try {
      this.valuation = await get("positions", { settled: this.#settled }, signal);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      this.valuation = error;
    }
    this.#changed();
  }
}

/** Pass each message after `cursor` to `receive`, until the connection ends, falls silent or is aborted. */
function readStream(cursor, receive, signal) {
  signal.throwIfAborted();
  return new Promise((resolve) => {
    const socket = new WebSocket(new URL("api/v1/member/stream", document.baseURI).href.replace(/^http/, "ws"));
    let timer = setTimeout(end, SILENCE_MS);

    function end() {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      socket.onmessage = socket.onclose = null;
      if (socket.readyState === WebSocket.CONNECTING) socket.onopen = () => socket.close();
      else socket.close();
      resolve();
    }

    socket.onopen = () => socket.send(JSON.stringify({ type: "authenticate", token: memberToken.get(), cursor }));
    socket.onclose = end;
    socket.onmessage = ({ data }) => {
      clearTimeout(timer);
      timer = setTimeout(end, SILENCE_MS);
      receive(JSON.parse(data));
    };
    signal.addEventListener("abort", end);
  });
}
