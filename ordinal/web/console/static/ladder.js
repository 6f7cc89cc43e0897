// The depth ladder: asks above the spread and bids below it.

import { el } from "./dom.js";
import { formatLike, grouped } from "./format.js";
import { READ_MS, explainClick } from "./reading.js";

const LONGEST_BAR_PERCENT = 74; // leaves the price column clear

/**
 * Show `depth` rows on each side, including empty ones, so that the spread never moves.
 * With `own`, the open orders of a member in this instrument, each price is a button.
 */
export function ladder({ bids, asks }, depth, own) {
  const largest = Math.max(...[...bids.slice(0, depth), ...asks.slice(0, depth)].map((level) => level.quantity));
  const headings = ["Price", "Size", "Total", "Orders"].map((text) => el("th", { scope: "col" }, text));
  const firstPrice = (asks[0] ?? bids[0])?.price;

  function rows(levels, side, emptyText) {
    let total = 0;
    return Array.from({ length: depth }, (_, index) => {
      if (index >= levels.length) return el("tr.empty", el("td", { colspan: 4 }, index === 0 && emptyText));
      const { price, quantity, orders } = levels[index];
      total += Number(quantity);
      const totalText = formatLike(total, ...levels.map((level) => level.quantity));
      const priceCell = own ? priceButton(price, side, own, price === firstPrice) : grouped(price);
      const cells = [priceCell, grouped(quantity), totalText, grouped(orders)].map((content) => el("td", content));
      return el("tr.level", { style: `--bar: ${((LONGEST_BAR_PERCENT * quantity) / largest).toFixed(1)}%` }, cells);
    });
  }

  return el(
    "table.ladder",
    el("thead", el("tr", headings)),
    el("tbody.asks", { "aria-label": "Asks" }, rows(asks, "sell", "No asks").reverse()),
    el("tbody.spread", el("tr", el("td", { colspan: 4 }, spread(bids[0], asks[0])))),
    el("tbody.bids", { "aria-label": "Bids" }, rows(bids, "buy", "No bids")),
  );
}

function priceButton(price, side, own, isTabStop) {
  const resting = own.filter((order) => order.side === side && Number(order.price) === Number(price));
  const quantities = resting.map((order) => order.open_quantity);
  const mine =
    resting.length > 0 &&
    formatLike(
      quantities.reduce((sum, text) => sum + Number(text), 0),
      ...quantities,
    );
  const label = `Use ${side === "buy" ? "bid" : "ask"} price ${price}${mine ? `, where you have ${mine}` : ""}`;
  const attributes = { value: price, "aria-label": label, tabindex: isTabStop ? 0 : -1 };
  return el("button", attributes, grouped(price), mine && el("span.own", { title: "Your open quantity" }, mine));
}

function spread(bid, ask) {
  const width = bid && ask ? formatLike(Math.abs(ask.price - bid.price), ask.price, bid.price) : "–";
  const label = bid && ask && Number(bid.price) >= Number(ask.price) ? "Crossed by " : "Spread ";
  return el("div", el("span", "↑ Asks"), el("span", label, el("b", width)), el("span", "Bids ↓"));
}

/**
 * Call `choose(price, isRead)` for a click on a level of the ladder in `parent`. If the row has changed within READ_MS
 * while the user pointed at it, the price is the one that it showed before.
 */
export function onPriceClick(parent, choose) {
  const histories = new WeakMap(); // by row: the {price, since} that it showed READ_MS ago, and the later ones
  let pointed = { row: null, since: 0 };

  function recall(row) {
    const [history, now] = [histories.get(row) ?? [], performance.now()];
    const price = row.querySelector("button")?.value;
    if (!history.length || history.at(-1).price !== price) history.push({ price, since: now });
    while (history.length > 1 && now - history[1].since >= READ_MS) history.shift();
    histories.set(row, history);
    return history;
  }

  const recallAll = () => parent.querySelectorAll("tbody tr").forEach(recall);
  new MutationObserver(recallAll).observe(parent, { subtree: true, childList: true, attributeFilter: ["value"] });
  parent.addEventListener("pointerover", ({ target }) => {
    const row = target.closest("tr");
    if (row !== pointed.row) pointed = { row, since: performance.now() };
  });
  parent.addEventListener("pointerleave", () => (pointed = { row: null, since: 0 }));
  parent.addEventListener("click", ({ target, pointerType }) => {
    const row = target.closest("tbody tr");
    if (!row) return;
    // A finger and the keyboard do not show since when the user has been aiming at the row.
    const aimedSince = pointerType === "mouse" ? pointed.since : 0;
    const history = recall(row);
    const { price: current } = history.at(-1);
    const { price = current } = history.findLast(({ since }) => since <= aimedSince) ?? history[0];
    if (!price) return;
    if (history.length > 1) explainClick(`That row changed just before your click. The ticket has ${grouped(price)}.`);
    choose(price, history.length === 1);
  });
}
