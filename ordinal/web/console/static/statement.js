// The blotter's statement: a member's ledger entries over a range of trading days, between two balances.

import { attempt, get } from "./api.js";
import { el, patch } from "./dom.js";
import { dateAndTime, grouped, subtract, toLabel } from "./format.js";
import { actionButton, amount, field, form, notice, onAction, profit, table } from "./widgets.js";

const ENTRY_COLUMNS = [
  ["Kind", (entry) => el("b", toLabel(entry.kind)), "title"],
  ["Amount", (entry) => [profit(entry.amount), ` ${entry.asset}`], "aside.number"],
  ["Balance", (entry) => amount(entry.balance), "number"],
  ["Details", describeEntry, "wraps"],
  ["Transaction", (entry) => `#${entry.transaction}`, "muted.minor"],
  ["Time", (entry) => dateAndTime(entry.time), "muted"],
];

export class Statement {
  #days = { first_day: el("input", { type: "date" }), last_day: el("input", { type: "date" }) };
  #result = el("div");
  #signal;
  #request = new AbortController();
  /** The pages that are shown, newest first, and their `query`. */
  #loaded = { query: {}, pages: [] };

  constructor(signal) {
    const fields = [field("From", this.#days.first_day), field("To", this.#days.last_day)];
    const range = form(() => this.#load(), fields, el("button.secondary", "Show"));
    this.#signal = signal;
    this.node = el("div.scroll.statement", { tabindex: 0, hidden: "" }, range, this.#result);
    onAction(this.#result, { older: () => this.#load(this.#loaded), retry: () => this.#load() });
  }

  /** It is loaded when it appears, and not kept current. */
  setShown(isShown) {
    if (isShown && this.node.hidden) this.#load();
    this.node.hidden = !isShown;
  }

  #readDays() {
    const days = Object.entries(this.#days).map(([name, input]) => [name, input.value]);
    return Object.fromEntries(days.filter(([, value]) => value));
  }

  #load({ query, pages } = { query: this.#readDays(), pages: [] }) {
    this.#request.abort();
    this.#request = new AbortController();
    const signal = AbortSignal.any([this.#signal, this.#request.signal]);
    const cursor = pages.length > 0 && { cursor: pages.at(-1).next };
    const read = async () => {
      this.#loaded = { query, pages: [...pages, await get("statement", { ...query, ...cursor }, signal)] };
      patch(this.#result, describePages(this.#loaded.pages));
    };
    if (!cursor) patch(this.#result, notice("Loading…"));
    attempt(read, (error) => patch(this.#result, describeFailure(error)), signal);
  }
}

function describeFailure({ message }) {
  return [notice("The statement was not loaded", message), el("div.steps", actionButton("retry", "Try again"))];
}

function describePages(pages) {
  const [{ closing, time_zone }, { opening, next, history_removed }] = [pages[0], pages.at(-1)];
  const entries = pages.flatMap((page) => page.entries);
  const totals = [
    ["Asset", (asset) => el("b", asset), "title"],
    [next || history_removed ? "Before these entries" : "Opening", (asset) => amount(opening[asset] ?? "0"), "number"],
    ["Entries", (asset) => profit(subtract(closing[asset] ?? "0", opening[asset] ?? "0")), "number"],
    ["Closing", (asset) => amount(closing[asset] ?? "0"), "number"],
  ];
  // A contract that was settled before these entries would add only a row of zeros.
  const held = Object.keys(closing).filter((asset) => Number(closing[asset]));
  const assets = [...new Set([...held, ...entries.map((entry) => entry.asset)])];
  return [
    assets.length > 0 && table(totals, assets.sort(), "cards"),
    entries.length ? table(ENTRY_COLUMNS, entries, "cards") : notice("No entries"),
    next && el("div.steps", actionButton("older", "Show older entries")),
    history_removed && el("p.down", "The venue no longer has the older entries. Ask the operator for its statements."),
    el("p.hint", `Days are the venue's trading days, in the time zone ${time_zone}. Times are UTC.`),
  ];
}

function describeEntry({ kind, symbol, price, trade_id, memo, reverses, locked }) {
  const parts = [
    symbol && (price ? `${symbol} at ${grouped(price)}` : symbol),
    trade_id,
    memo,
    reverses && `reverses #${reverses}`,
    ["hold", "release"].includes(kind) && `${grouped(locked)} now locked`,
  ];
  return parts.filter(Boolean).join(", ") || null;
}
