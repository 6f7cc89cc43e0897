// The depth ladder: asks above the spread and bids below it.

import { el } from "./dom.js";
import { formatLike, grouped } from "./format.js";

const LONGEST_BAR_PERCENT = 74; // leaves the price column clear

/**
 * Show `depth` rows on each side, including empty ones, so that the spread never moves.
 * With `trading`, each price is a button. It has the `symbol`, the `quantity` that one click takes if that is on, the
 * signed-in member's `orders` in this instrument, and whether it `mayTrade`.
 */
export function ladder({ bids, asks }, depth, trading) {
  const largest = Math.max(...[...bids.slice(0, depth), ...asks.slice(0, depth)].map((level) => level.quantity));
  const columns = ["Price", "Size", "Total", trading?.orders ? "Yours" : "Orders"];
  const headings = columns.map((text) => el("th", { scope: "col" }, text));
  const firstPrice = (asks[0] ?? bids[0])?.price;

  function rows(levels, side, emptyText) {
    let total = 0;
    return Array.from({ length: depth }, (_, index) => {
      if (index >= levels.length) return el("tr.empty", el("td", { colspan: 4 }, index === 0 && emptyText));
      const { price, quantity, orders } = levels[index];
      total += Number(quantity);
      const totalText = formatLike(total, ...levels.map((level) => level.quantity));
      const priceCell = trading ? priceButton(price, side, trading.quantity, price === firstPrice) : grouped(price);
      const cells = [priceCell, grouped(quantity), totalText].map((content) => el("td", content));
      cells.push(trading?.orders ? el("td.yours", ownButton(price, side, trading)) : el("td", grouped(orders)));
      return el("tr.level", { style: `--bar: ${((LONGEST_BAR_PERCENT * quantity) / largest).toFixed(1)}%` }, cells);
    });
  }

  return el(
    `table.ladder.${trading?.quantity ? "armed" : ""}`,
    { "data-key": trading?.symbol }, // another instrument gets other rows, of which no earlier price is known
    el("thead", el("tr", headings)),
    el("tbody.asks", { "aria-label": "Asks" }, rows(asks, "sell", "No asks").reverse()),
    el("tbody.spread", el("tr", el("td", { colspan: 4 }, spread(bids[0], asks[0])))),
    el("tbody.bids", { "aria-label": "Bids" }, rows(bids, "buy", "No bids")),
  );
}

function priceButton(price, side, takenQuantity, isTabStop) {
  const label = takenQuantity
    ? `${side === "buy" ? "Sell" : "Buy"} ${takenQuantity} now at ${price}`
    : `Use ${side === "buy" ? "bid" : "ask"} price ${price}`;
  return el("button.price", { value: price, "aria-label": label, tabindex: isTabStop ? 0 : -1 }, grouped(price));
}

/** The member's open quantity at a price. Its value has the IDs of the orders. */
function ownButton(price, side, { orders, mayTrade }) {
  const resting = orders.filter((order) => order.side === side && Number(order.price) === Number(price));
  if (!resting.length) return null;
  const quantities = resting.map((order) => order.open_quantity);
  const total = quantities.reduce((sum, text) => sum + Number(text), 0);
  const text = formatLike(total, ...quantities);
  if (!mayTrade) return el("span.own", text);
  const [value, label] = [resting.map((order) => order.order_id).join(), `Cancel your ${text} at ${price}`];
  return el("button.own", { value, title: label, "aria-label": label, tabindex: -1 }, text);
}

function spread(bid, ask) {
  const width = bid && ask ? formatLike(Math.abs(ask.price - bid.price), ask.price, bid.price) : "–";
  const label = bid && ask && Number(bid.price) >= Number(ask.price) ? "Crossed by " : "Spread ";
  return el("div", el("span", "↑ Asks"), el("span", label, el("b", width)), el("span", "Bids ↓"));
}
