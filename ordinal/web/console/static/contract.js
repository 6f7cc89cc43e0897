// A contract's terms and result, and the cash that an order in it needs (docs/reference/rules.md).

import { el } from "./dom.js";
import { dateAndTime, decimalsOf, grouped, localTime, timeOfDay, toLabel } from "./format.js";
import { facts, phaseStatus, status } from "./widgets.js";

const PHASES_WITHOUT_ORDERS = ["halted", "closed", "delisted"];
let stopReasons = {};

/** Note why partitions reject every new order. A phase does not show that, because it stays as it was. */
export function setStopReasons(byPartition = {}) {
  stopReasons = byPartition;
}

/** An instrument's result or, while it has none, what has stopped its partition, or else its trading phase. */
export function instrumentStatus({ status: phase, partition, announced_price, settlement_price }) {
  if (settlement_price != null) return status("idle", "Settled");
  if (announced_price != null) return status("warning", "Result announced");
  const reason = stopReasons[partition];
  return reason && !PHASES_WITHOUT_ORDERS.includes(phase) ? status("error", toLabel(reason)) : phaseStatus(phase);
}

/** A time in the user's time zone. */
export function moment(time) {
  return time && el("time", { datetime: time, title: `${dateAndTime(time)} UTC` }, localTime(time));
}

/** A payment that is held, or that the venue has missed, gets a new time. */
function paymentTime(time) {
  if (time == null) return "Held by the operator";
  return new Date(time) > new Date() ? moment(time) : "Due, but not paid yet";
}

function isPastClosingTime({ status: phase, closes_at }) {
  return phase === "closed" && closes_at != null && new Date(closes_at) <= new Date();
}

/** Whether a contract has a result, or its closing time has passed. */
export function hasEnded(instrument) {
  return (instrument.settlement_price ?? instrument.announced_price) != null || isPastClosingTime(instrument);
}

const BAND_EFFECTS = {
  outside: "Prices outside it are rejected",
  through: "Bids above it and offers below it are rejected",
  nothing: "Prices outside it trade only in an auction",
};

function describeBand({ low, high, rejects }) {
  return [`${grouped(low)} to ${grouped(high)}`, el("span.muted", ` · ${BAND_EFFECTS[rejects]}`)];
}

/** Return why trading has stopped, and the band, the description and the terms that an instrument has, if any. */
export function describeTerms(instrument) {
  const { description, quote, closes_at, settlement_price, status_reason, band, auction_end } = instrument;
  const inQuote = (price) => price != null && `${grouped(price)} ${quote}`;
  const result = [
    ["Settlement price", inQuote(settlement_price)],
    ["Announced result", inQuote(instrument.announced_price)],
    ["Will be paid", instrument.announced_price != null && paymentTime(instrument.settles_at)],
  ].filter(([, value]) => value);
  const terms = [
    [auction_end?.extended ? "Extended auction ends" : "Auction ends", auction_end && `${timeOfDay(auction_end.time)} UTC`],
    ["Price band", band && describeBand(band)],
    ["Pays at most", inQuote(instrument.max_price)],
    [isPastClosingTime(instrument) ? "Trading ended" : "Trading ends", !result.length && moment(closes_at)],
    ["Open interest", settlement_price == null && grouped(instrument.open_interest)],
    ["Position limit", grouped(instrument.max_position)],
  ].filter(([, value]) => value);
  return [
    // The terms of a closed contract already say why it is closed.
    status_reason && instrument.status !== "closed" && el("p.status-reason", { dir: "auto" }, status_reason),
    description && el("p.description", { tabindex: 0 }, description),
    result.length > 0 && el("div.outcome-facts", facts(result)),
    terms.length > 0 && facts(terms),
  ];
}

/** Say how much free cash an order in a collateralized contract needs. The venue decides; this is only a guide. */
export function describeNeed(order, instrument, { orders, valuation }) {
  const { symbol, quote, max_price, tick, lot } = instrument;
  if (hasEnded(instrument)) return "Trading has ended.";
  if (max_price == null) return null;
  if (!(order.quantity > 0 && order.price > 0)) return `Prices are above 0, and at most ${grouped(max_price)}.`;
  if (order.price - max_price > 0) return `The price can be at most ${grouped(max_price)}.`;
  const find = (asset) => valuation?.positions?.find((it) => it.asset === asset);
  const position = Number(find(instrument.base)?.quantity ?? 0);
  const open = [...orders.values()].filter((it) => it.symbol === symbol);
  const all = [...open, { ...order, open_quantity: order.quantity }];
  const need = findWorstCase(all, position, max_price) - findWorstCase(open, position, max_price);
  const text = need.toFixed(decimalsOf(tick) + decimalsOf(lot));
  const cash = valuation?.positions && (find(quote)?.available ?? "0");
  return [
    order.side === "sell" && order.quantity > position && "A short sale. ",
    Number(text) ? `Needs ${grouped(text)} ${quote}, plus any fee.` : "Needs no free cash.",
    Number(text) > 0 && cash && ` You have ${grouped(cash)} free.`,
  ];
}

/** Return the cash that a position and open orders need, without fees. */
function findWorstCase(orders, position, maxPrice) {
  let [buys, sells] = [0, -maxPrice * position];
  for (const { side, price, open_quantity } of orders) {
    if (side === "buy") buys += (price ?? maxPrice) * open_quantity;
    else sells += (maxPrice - (price ?? 0)) * open_quantity;
  }
  return Math.max(buys, sells);
}
