// The trades on the teacher's screen, and their busts.

import { get, poll, randomId, send } from "../api.js";
import { closeButton, openDialog } from "../dialog.js";
import { el, patch } from "../dom.js";
import { grouped } from "../format.js";
import { actionButton, notice, onAction, scroller, table } from "../widgets.js";
import { confirmAction, playerName, sentence } from "./parts.js";

const POLL_MS = 1000;

export function tradeTable(trades, { contracts }, { hasRounds = false } = {}) {
  const withoutRound = (symbol) => symbol.split("-")[0];
  const nameOf = ({ symbol }) =>
    el("bdi.player-name", contracts.find((it) => withoutRound(it.symbol) === withoutRound(symbol))?.name ?? symbol);
  const columns = [
    hasRounds && ["Round", ({ round }) => round, "muted"],
    ["Buyer", ({ buyer }) => playerName(buyer), "names"],
    ["Seller", ({ seller }) => playerName(seller), "names"],
    contracts.length > 1 && ["Contract", nameOf, "names.muted"],
    ["Trade", ({ quantity, price }) => `${grouped(quantity)} at ${grouped(price)}`, "number"],
    ["", ({ trade_id }) => actionButton("bust", "Bust", trade_id), "actions"],
  ];
  return table(columns.filter(Boolean), trades, "ruled", ({ trade_id }) => trade_id);
}

/** A player's name, as a button with the action "trades". */
export function tradesButton({ participant, name }) {
  const attributes = { "data-action": "trades", value: participant, "aria-label": `Trades: ${name}` };
  return el("button.trades-of", attributes, playerName(name));
}

/** Show a player's trades in all rounds of the game, until the dialog is closed. */
export function openTrades({ participant, name }, game, signal) {
  const list = scroller();
  const buttons = el("div.buttons", closeButton("Close"));
  const content = el("div.sheet.player-trades", el("p", playerName(name)), list, buttons);
  const closed = new AbortController();
  openDialog("Trades in this game", content).addEventListener("close", () => closed.abort());
  let shown = [];

  async function load() {
    const { trades, total } = await get(`game/players/${participant}/trades`, {}, signal);
    shown = trades;
    const hasMore = total > trades.length;
    patch(
      list,
      total ? tradeTable(trades, game, { hasRounds: true }) : notice("No trades"),
      hasMore && el("p.muted", `These are the latest ${grouped(trades.length)} of ${grouped(total)}.`),
    );
  }

  onAction(content, { bust: (id) => confirmBust(shown.find(({ trade_id }) => trade_id === id)) });
  const onError = (error) => patch(list, notice("The trades are not available", sentence(error)));
  poll(load, onError, POLL_MS, AbortSignal.any([signal, closed.signal]));
}

export function confirmBust({ trade_id, buyer, seller, quantity, price }) {
  const effect = [
    playerName(buyer),
    ` bought ${grouped(quantity)} at ${grouped(price)} from `,
    playerName(seller),
    ". A bust cancels this trade for both.",
  ];
  const headers = { "Idempotency-Key": randomId() };
  const bust = () =>
    send("POST", `admin/trades/${trade_id}/bust`, JSON.stringify({ why: "busted by the teacher" }), headers);
  confirmAction({ title: "Bust this trade?", effect, verb: "Bust" }, bust);
}
