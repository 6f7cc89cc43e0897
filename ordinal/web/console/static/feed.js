// One instrument's market data, kept current over the WebSocket (docs/bots/http-api.md).

import { listSubprotocols } from "./api.js";

const KEPT_TRADES = 50;
const CONTRACT_KEYS = ["closes_at", "open_interest", "announced_price", "settles_at", "settlement_price"];
const SILENCE_MS = 5000; // the server sends a heartbeat every second
const HEARTBEAT_MS = 1000;
const LATE_MS = 4000; // with the time until the next heartbeat, the book is then 5 s old
const LATE_RECONNECT_MS = 30_000; // a clock that has lost time looks like a queue, until a new connection
const CLOCK_RATIO = 1.001; // how much faster than the venue's clock the browser's may run
const FIRST_RETRY_MS = 250;
const MAX_RETRY_MS = 5000;

/**
 * Subscribe until `signal` aborts, and call `onChange` with {connected, error, book} after every change.
 * `book` is null until the first snapshot. A gap, an error or silence starts a new connection and a new snapshot.
 */
export function subscribe(symbol, depth, onChange, signal) {
  const state = { connected: false, error: null, book: null };
  let socket, timer, sequence, measureDelay, reconnectAt;
  let retryMs = FIRST_RETRY_MS;

  function connect() {
    const url = new URL("api/v1/stream", document.baseURI);
    socket = new WebSocket(url.href.replace(/^http/, "ws"), listSubprotocols());
    sequence = 0;
    measureDelay = createDelayMeter();
    socket.onopen = () => socket.send(JSON.stringify({ type: "subscribe", symbol, depth, slow: true }));
    socket.onmessage = ({ data }) => receive(JSON.parse(data));
    socket.onclose = reconnect;
    timer = setTimeout(reconnect, SILENCE_MS);
  }

  function close() {
    clearTimeout(timer);
    socket.onmessage = socket.onclose = null;
    if (socket.readyState === WebSocket.CONNECTING) socket.onopen = ({ target }) => target.close();
    else socket.close();
  }

  function reconnect() {
    close();
    timer = setTimeout(connect, retryMs * (0.75 + Math.random() / 2));
    retryMs = Math.min(2 * retryMs, MAX_RETRY_MS);
    state.connected = false;
    onChange(state);
  }

  function receive(message) {
    if (message.sequence !== ++sequence) return reconnect();
    clearTimeout(timer);
    timer = setTimeout(reconnect, SILENCE_MS);
    if (message.type === "error") {
      state.error = message.message;
      return reconnect();
    }
    if (message.type === "snapshot") {
      Object.assign(state, { connected: true, error: null, book: message });
      retryMs = FIRST_RETRY_MS;
    } else if (message.type === "update") {
      if (message.previous_book_sequence !== state.book?.book_sequence) return reconnect();
      applyUpdate(state.book, message);
    } else if (message.type === "heartbeat") {
      const now = performance.now();
      const isLate = measureDelay(Date.parse(message.time), now) >= LATE_MS;
      const isReported = message.stale_symbols.includes(symbol);
      if (state.book) state.book.stale = isLate || isReported;
      reconnectAt = isLate && !isReported ? Math.min(reconnectAt, now + LATE_RECONNECT_MS) : Infinity;
      if (now >= reconnectAt) return reconnect();
    }
    onChange(state);
  }

  signal.addEventListener("abort", close);
  connect();
}

/**
 * Return a function that gives how many milliseconds longer a heartbeat has taken than the quickest one before it.
 * The venue cannot see a queue in a proxy. Only intervals are compared, because the two clocks may differ.
 */
function createDelayMeter() {
  let previous;
  let delayMs = 0;
  return (sent, arrived) => {
    if (previous) {
      const intervalMs = Math.max(sent - previous.sent, HEARTBEAT_MS); // a clock can step back
      delayMs = Math.max(0, delayMs + arrived - previous.arrived - intervalMs * CLOCK_RATIO);
    }
    previous = { sent, arrived };
    return delayMs;
  };
}

function applyUpdate(book, update) {
  const { changes, trades, amended_trades, book_sequence } = update;
  for (const { action, side, price, quantity, orders } of changes) {
    const name = side === "buy" ? "bids" : "asks";
    book[name] = book[name].filter((level) => level.price !== price);
    if (action !== "delete") book[name].push({ price, quantity, orders });
  }
  book.bids.sort((a, b) => b.price - a.price);
  book.asks.sort((a, b) => a.price - b.price);
  book.trades = [...book.trades, ...trades].slice(-KEPT_TRADES);
  for (const amended of amended_trades) {
    const trade = book.trades.find(({ id }) => id === amended.id);
    if (trade) Object.assign(trade, Number(amended.quantity) ? { ...amended, note: "Corrected" } : { note: "Busted" });
    book.amendedAt = book_sequence;
  }
  const { position, time, status, statistics, close, previous_close, indication } = update;
  Object.assign(book, { book_sequence, position, time, status, statistics, close, previous_close, indication });
  for (const key of ["status_reason", "band", "auction_end", ...CONTRACT_KEYS]) book[key] = update[key];
}
