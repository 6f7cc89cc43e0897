// Trading with one tap. The order has a limit that the user has had time to read, and never rests (decision 166).

import { ApiError, randomId, sendUntilAnswered } from "./api.js";
import { grouped, subtract } from "./format.js";
import { announce } from "./notices.js";
import { READ_MS } from "./reading.js";

/** The prices that one button has shown lately. Use a new one when the button gets another symbol or side. */
export class ShownPrices {
  /** The {price, since} that it showed READ_MS ago, and the later ones. */
  #history = [{ price: null, since: -Infinity }];

  /** Note what the button shows now: decimal text, or null for no price. Return the history. */
  show(price = null) {
    const [history, now] = [this.#history, performance.now()];
    if (history.at(-1).price !== price) history.push({ price, since: now });
    while (history.length > 1 && now - history[1].since >= READ_MS) history.shift();
    return history;
  }

  /**
   * Return the lowest recent price for a buy, or the highest for a sell. Null if the button was empty READ_MS ago.
   *
   * A later gap does not matter. There is one whenever a market maker cancels its quote and enters the next.
   */
  findLimit(side) {
    const history = this.show(this.#history.at(-1).price);
    if (history[0].price === null) return null;
    const prices = history.map(({ price }) => price).filter((price) => price !== null);
    return prices.reduce((best, price) => (subtract(price, best).startsWith("-") === (side === "buy") ? price : best));
  }
}

/** Like `enterOrder`, but immediate-or-cancel, and `price` may be null. `side` is the user's: "buy" takes an ask. */
export async function takePrice({ symbol, side, price, quantity }, explain) {
  if (price !== null) return enterOrder({ symbol, side, quantity, price, time_in_force: "ioc" }, explain);
  announce("Nothing was sent: the price has only just changed. Read it, and tap again.", "error");
  return null;
}

/**
 * Send a limit order, and return it, or null if it failed. `explain` turns the ApiError of a reject into text.
 *
 * This announces a reject and a canceled remainder, but no fills, which the member's stream has.
 */
export async function enterOrder(terms, explain = (error) => error.message) {
  const { symbol, side, quantity } = terms;
  const self_trade_prevention = "cancel_newest"; // a tap beside one's own order must not trade with it
  try {
    const body = JSON.stringify({
      client_order_id: `web-${randomId()}`,
      type: "limit",
      self_trade_prevention,
      ...terms,
    });
    const order = await sendUntilAnswered("POST", "orders", body);
    if (order.status !== "filled" && !Number(order.open_quantity)) announce(describeRemainder(order));
    return order;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const doubt = `Your order to ${side} ${grouped(quantity)} ${symbol} was not confirmed. Check your fills.`;
    announce(error.isFinal ? `Order rejected: ${explain(error)}` : doubt, "error");
    return null;
  }
}

function describeRemainder({ quantity, filled_quantity: filled, price, reason }) {
  const outcome = Number(filled) ? `Only ${grouped(filled)} of ${grouped(quantity)} traded` : "Nothing traded";
  if (reason === "SELF_TRADE") return `${outcome}: the order would have met your own.`;
  return `${outcome}: ${Number(filled) ? "no more was" : "nothing is"} left at ${grouped(price)}.`;
}
