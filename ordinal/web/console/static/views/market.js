// Market: instruments, chart, depth ladder, time and sales, and a member's order ticket and blotter.

import { get, poll } from "../api.js";
import { showBlotter } from "../blotter.js";
import { Chart } from "../chart.js";
import { describeTerms, instrumentStatus } from "../contract.js";
import { el, patch } from "../dom.js";
import { subscribe } from "../feed.js";
import { dateAndTime, formatLike, grouped, timeOfDay, toLabel } from "../format.js";
import { LadderClicks } from "../ladder-clicks.js";
import { ladder } from "../ladder.js";
import { pagedList } from "../list.js";
import { Member } from "../member.js";
import { Ticket } from "../ticket.js";
import {
  errorNotice,
  facts,
  moveWithArrows,
  notice,
  onAction,
  panel,
  scroller,
  select,
  settledOffer,
  status,
  table,
} from "../widgets.js";

const INTERVALS_S = { "1s": 1, "5s": 5, "1m": 60, "5m": 300, "1h": 3600 };
const CHART_MS = 1000; // how often trades refresh the chart; every console of a class does so
const FEED_DEPTH = 20;
const LADDER_FRAME_PX = 58; // the headings and the spread
const MIN_5S_CANDLES = 24; // with fewer, the chart opens at 1s
// These are kept when the user leaves the view.
let chosenInterval = null;
let chosenSymbol = null;

export function showMarket(root, query, signal) {
  const member = new Member(signal);
  const ticket = new Ticket(member);
  const blotter = showBlotter(member, (content) => ticket.report(content), signal);
  const opening = new AbortController();
  const untilOpen = AbortSignal.any([signal, opening.signal]);
  const linked = query.get("symbol");
  patch(root, notice("Loading market data…"));

  async function open() {
    const wanted = linked ?? chosenSymbol;
    const found = wanted && (await findInstrument(wanted, signal));
    if (linked && !found) return patch(root, notice("No such instrument", `${linked} is not listed.`));
    chosenSymbol = found?.symbol ?? null;
    const instrument = found || (await findBusiest(signal));
    if (!instrument) return patch(root, notice("No instruments", "This venue lists no instruments yet."));
    opening.abort();
    new MarketScreen(root, instrument, { member, ticket, blotter }, signal);
  }

  function showError(error) {
    if (error.status !== 404) return patch(root, notice("Waiting for market data…", error.message));
    opening.abort();
    root.classList.add("without-data");
    ticket.askForSymbol(linked);
    root.replaceChildren(ticket.node, blotter, el("p.hint", `This venue publishes no market data: ${error.message}`));
  }

  poll(open, showError, 1000, untilOpen);
}

async function findInstrument(symbol, signal) {
  const { instruments } = await get("instruments", { search: symbol, limit: 1 }, signal);
  return instruments.find((instrument) => instrument.symbol === symbol);
}

/** Return the instrument with the most trades or, before the first trade, one with orders. */
async function findBusiest(signal) {
  const { instruments } = await get("instruments", { sort: "trades", settled: "recent", limit: 50 }, signal);
  return instruments.find(isActive) ?? instruments[0];
}

class MarketScreen {
  #page = [];
  #settled = "recent";
  #omitted = 0;
  #instrument = null;
  #feed = null;
  #subscription = new AbortController();
  #interval = null;
  #chartKey = null;
  #chartedAt = 0;
  #ticket;
  #member;
  #clicks;
  #parts = {
    sort: select("sort", { symbol: "A–Z", trades: "Busiest" }),
    statistics: el("div"),
    quote: el("div.quote"),
    terms: el("div.contract"),
    intervals: el("div.segments", { role: "group", "aria-label": "Interval" }),
    candle: el("div.candle"),
    plot: el("div.plot", { role: "img", "aria-label": "Price and volume chart" }),
    overlay: el("div.overlay"),
    feed: el("span.feed"),
    ladder: el("div.ladder-area"),
    trades: scroller(),
  };

  constructor(root, instrument, { member, ticket, blotter }, signal) {
    const parts = this.#parts;
    [this.#ticket, this.#member] = [ticket, member];
    this.#clicks = new LadderClicks(parts.ladder, ticket, () => this.#render());
    const list = pagedList(
      {
        name: "instruments",
        title: "Instruments",
        searchLabel: "Search symbols",
        extras: parts.sort,
        intervalMs: 1000,
        load: (page) => this.#loadPage(page, signal),
      },
      signal,
    );
    parts.sort.ariaLabel = "Sort by";
    parts.sort.addEventListener("change", list.refresh);
    parts.list = list.body;
    parts.list.removeAttribute("tabindex");
    root.replaceChildren(
      list.node,
      el(
        "section.panel.chart",
        { "aria-label": "Chart" },
        parts.quote,
        parts.terms,
        el("div.toolbar", parts.candle, parts.intervals),
        el("div.canvas", parts.plot, parts.overlay),
      ),
      panel("book", "Order book", [parts.ladder, this.#clicks.node], parts.feed),
      ticket.node,
      blotter,
      panel("trades", "Time and sales", parts.trades),
      panel("statistics", "Day statistics", parts.statistics),
    );
    this.chart = new Chart(parts.plot, (candle) => patch(parts.candle, candle && describeCandle(candle)), signal);
    parts.list.addEventListener("click", ({ target }) => {
      const chosen = this.#page.find(({ symbol }) => symbol === target.closest("button")?.value);
      if (!chosen) return;
      chosenSymbol = chosen.symbol;
      history.replaceState(null, "", `#/market?${new URLSearchParams({ symbol: chosenSymbol })}`);
      if (chosen.symbol !== this.#instrument.symbol) this.#show(chosen);
    });
    const showSettled = () => {
      this.#settled = "all";
      list.refresh();
    };
    onAction(parts.list, { showSettled });
    parts.intervals.addEventListener("click", ({ target }) => {
      this.#interval = chosenInterval = target.value ?? this.#interval;
      this.#render();
    });
    const keepSymbol = () => (chosenSymbol = this.#instrument.symbol);
    ticket.node.addEventListener("input", () => this.#render()); // one click takes the ticket's quantity
    for (const type of ["focusin", "pointerenter"]) ticket.node.addEventListener(type, keepSymbol);
    [parts.list, parts.ladder].forEach(moveWithArrows);
    member.addEventListener("change", () => this.#render());
    signal.addEventListener("abort", () => this.#subscription.abort());
    this.#show(instrument);
  }

  async #loadPage(page, signal) {
    const query = { ...page, sort: this.#parts.sort.value, settled: page.search ? "all" : this.#settled };
    const { instruments, total, omitted } = await get("instruments", query, signal);
    [this.#page, this.#omitted] = [instruments, omitted];
    if (chosenSymbol === null) await this.#lookForActivity(signal);
    // The feed does not carry the settings, such as the description.
    this.#instrument = instruments.find(({ symbol }) => symbol === this.#instrument.symbol) ?? this.#instrument;
    patch(this.#parts.quote, quote(this.#current)); // nor does it report that the partition has stopped
    return { total, content: this.#listRows() };
  }

  /** In a venue that has just started, move to the first instrument that has orders. */
  async #lookForActivity(signal) {
    const busiest = await findBusiest(signal);
    if (chosenSymbol === null && busiest && isActive(busiest)) this.#show(busiest);
  }

  /** The feed is ahead of the polled list. */
  get #current() {
    const book = this.#feed?.book;
    return { ...this.#instrument, ...(book && { ...book, bid: book.bids[0], ask: book.asks[0] }) };
  }

  #listRows() {
    const selected = this.#page.findIndex(({ symbol }) => symbol === this.#instrument.symbol);
    const rows = this.#page.map((it, index) =>
      instrumentRow(index === selected ? this.#current : it, index === selected, index === Math.max(selected, 0)),
    );
    return [...rows, settledOffer(this.#omitted)];
  }

  #show(instrument) {
    this.#instrument = instrument;
    if (isActive(instrument)) chosenSymbol = instrument.symbol;
    this.#subscribe(instrument.symbol);
    this.#render();
  }

  #subscribe(symbol) {
    this.#subscription.abort();
    this.#subscription = new AbortController();
    [this.#feed, this.#interval, this.#chartKey] = [null, chosenInterval, null];
    this.chart.show([], 1, "1");
    patch(this.#parts.overlay, notice("Loading…"));
    const onChange = (feed) => {
      this.#feed = feed;
      this.#render();
    };
    const { signal } = this.#subscription;
    subscribe(symbol, FEED_DEPTH, onChange, signal);
    const showError = (error) => error.status && patch(this.#parts.overlay, errorNotice(error));
    poll(() => this.#refreshChart(signal), showError, 200, signal);
  }

  /** Fetch the candles if a trade, an amendment, the interval or the width has changed them. */
  async #refreshChart(signal) {
    if (!this.#feed?.connected) return;
    const { symbol, tick } = this.#instrument;
    const [interval, limit] = [this.#interval ?? "5s", this.chart.capacity];
    const key = [interval, limit, this.#feed.book.trades.at(-1)?.id, this.#feed.book.amendedAt].join();
    if (key === this.#chartKey) return;
    const isSameView = this.#chartKey?.startsWith(`${interval},${limit},`);
    if (isSameView && performance.now() - this.#chartedAt < CHART_MS) return;
    const { candles } = await get("candles", { symbol, interval, limit }, signal);
    this.#interval ??= candles.length < MIN_5S_CANDLES ? "1s" : "5s";
    if (this.#interval !== interval) return;
    [this.#chartKey, this.#chartedAt] = [key, performance.now()];
    this.chart.show(candles, INTERVALS_S[interval], tick);
    patch(
      this.#parts.overlay,
      !candles.length && notice("No trades yet", `The chart starts with the first trade in ${symbol}.`),
    );
    this.#render();
  }

  #render() {
    if (document.hidden) return;
    const [parts, book] = [this.#parts, this.#feed?.book];
    const current = this.#current;
    if (parts.list.querySelector("button") && this.#page.length) patch(parts.list, this.#listRows());
    this.#ticket.showInstrument(current);
    patch(parts.quote, quote(current));
    patch(parts.terms, describeTerms(current));
    patch(parts.statistics, dayStatistics(current));
    patch(
      parts.intervals,
      Object.keys(INTERVALS_S).map((name) =>
        el("button", { value: name, "aria-pressed": String(name === this.#interval) }, name),
      ),
    );
    patch(parts.feed, feedStatus(this.#feed));
    const isOutdated = Boolean(book && (book.stale || !this.#feed.connected));
    const { symbol } = current;
    const { participant, mayTrade, orders } = this.#member;
    const own = participant && [...orders.values()].filter((order) => order.symbol === symbol);
    this.#clicks.show({ symbol, mayTrade, isOutdated });
    const trading = { symbol, quantity: this.#clicks.isOn && this.#ticket.quantity, orders: own, mayTrade };
    const rowPx = parseFloat(getComputedStyle(parts.ladder).getPropertyValue("--row"));
    const depth = Math.min(FEED_DEPTH, Math.floor((parts.ladder.clientHeight - LADDER_FRAME_PX) / rowPx / 2));
    patch(parts.ladder, book ? ladder(book, depth, trading) : notice("Loading…", this.#feed?.error));
    patch(parts.trades, book ? tradeTable(book.trades) : notice("Loading…"));
    for (const part of [parts.ladder, parts.trades]) part.classList.toggle("outdated", isOutdated);
  }
}

function hasTraded({ statistics }) {
  return statistics?.last != null;
}

function isActive(instrument) {
  return Boolean(hasTraded(instrument) || instrument.bid || instrument.ask);
}

function feedStatus(feed) {
  if (!feed?.connected) return feed ? status("error", "Reconnecting") : status("idle", "Connecting");
  return feed.book.stale ? status("warning", "Stale") : status("ok", "Live");
}

function tradingStatus(instrument) {
  return instrument.stale ? status("warning", "Stale") : instrumentStatus(instrument);
}

/** The change since the previous close or, without one, since the day's first trade. */
function change(instrument, withAmount) {
  if (!hasTraded(instrument)) return el("span.change.muted", "No trades");
  const { open, last } = instrument.statistics;
  const base = instrument.previous_close ?? open;
  const [direction, sign] = [
    ["down", "−"],
    ["muted", ""],
    ["up", "+"],
  ][Math.sign(last - base) + 1];
  const size = Math.abs(last - base);
  const percent = Number(base) ? `${sign}${((100 * size) / Math.abs(base)).toFixed(2)}%` : "–";
  const title = `Since ${instrument.previous_close ? "the previous close" : "today's first trade"}, ${grouped(base)}`;
  return el(
    `span.change.${direction}`,
    { title },
    withAmount ? `${sign}${formatLike(size, last, base)} (${percent})` : percent,
  );
}

function hasResult({ settlement_price, announced_price }) {
  return (settlement_price ?? announced_price) != null;
}

/** Once a contract has a result, its last trade no longer says what it is worth. */
function headlinePrice({ settlement_price, announced_price, statistics }) {
  return settlement_price ?? announced_price ?? statistics?.last;
}

function instrumentRow(instrument, isSelected, isTabStop) {
  return el(
    "button.instrument",
    {
      value: instrument.symbol,
      "data-key": instrument.symbol,
      "aria-pressed": String(isSelected),
      title: instrument.name,
      tabindex: isTabStop ? 0 : -1,
    },
    el("b", instrument.symbol),
    el("span.last", grouped(headlinePrice(instrument)) ?? "–"),
    tradingStatus(instrument),
    !hasResult(instrument) && change(instrument, false),
  );
}

function quote(instrument) {
  const level = (side) => side && [grouped(side.price), el("span.muted", ` × ${grouped(side.quantity)}`)];
  const { bid, ask } = instrument;
  const isTraded = !hasResult(instrument);
  const best = [
    ["Bid", level(bid)],
    ["Ask", level(ask)],
  ];
  return [
    el("div.name", el("h1", instrument.symbol), tradingStatus(instrument)),
    el("div.price", el("span.last", grouped(headlinePrice(instrument)) ?? "–"), isTraded && change(instrument, true)),
    instrument.indication ? el("div.indication", indicationFacts(instrument.indication)) : isTraded && facts(best),
  ];
}

function indicationFacts({ price, volume, imbalance, imbalance_side }) {
  return facts([
    ["Indicative", [grouped(price), el("span.muted", ` × ${grouped(volume)}`)]],
    ["Imbalance", imbalance_side ? `${grouped(imbalance)} to ${imbalance_side}` : "None"],
  ]);
}

function dayStatistics({ statistics, close, previous_close, tick, lot }) {
  const rows = { Open: "open", High: "high", Low: "low", Last: "last", Volume: "volume", Trades: "trades" };
  return [
    facts(Object.entries(rows).map(([term, name]) => [term, grouped(statistics?.[name])])),
    facts([
      ["Close", grouped(close)],
      ["Previous close", grouped(previous_close)],
    ]),
    facts([
      ["Tick size", tick],
      ["Lot size", lot],
    ]),
  ];
}

function describeCandle(candle) {
  const values = ["open", "high", "low", "close", "volume"].map((name) =>
    el("span", el("abbr", { title: name }, name[0].toUpperCase()), grouped(candle[name])),
  );
  return [el("span.muted", { title: dateAndTime(candle.start) }, timeOfDay(candle.start)), values];
}

function tradeTable(trades) {
  if (!trades.length) return notice("No trades yet");
  const side = ({ aggressor }) => ({ buy: "up", sell: "down" })[aggressor] ?? "muted";
  const value = (trade, text) => (trade.note === "Busted" ? el("s", grouped(text)) : grouped(text));
  const columns = [
    ["Time", (trade) => timeOfDay(trade.time), "muted"],
    ["Price", (trade) => el(`span.${side(trade)}`, value(trade, trade.price)), "number"],
    ["Size", (trade) => value(trade, trade.quantity), "number"],
    ["Taker", (trade) => el(`span.${side(trade)}`, trade.note ?? toLabel(trade.aggressor ?? "auction")), "number"],
  ];
  return table(columns, trades.toReversed(), "dense");
}
