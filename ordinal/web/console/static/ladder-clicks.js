// Clicks in the ladder. One sets the ticket's price or, with one-click trading, takes that price. A click in the
// column of the member's own orders cancels them, and never trades (decision 166).

import { ApiError, sendUntilAnswered, sleep } from "./api.js";
import { el, patch } from "./dom.js";
import { grouped } from "./format.js";
import { announce } from "./notices.js";
import { DOUBLE_CLICK_MS, READ_MS, TOLERANCE_PX } from "./reading.js";
import { ShownPrices, takePrice } from "./take.js";
import { describeOrder } from "./ticket.js";

const TAKING_CELLS = 2; // the price and the size; the next column separates them from the cancel buttons

export class LadderClicks {
  #area;
  #ticket;
  #market = {};
  #switch = el("input", { type: "checkbox", autocomplete: "off" });
  #hint = el("span");
  /** By row: the ShownPrices of its `price`, and those of its `own` button, which hold order IDs. */
  #rows = new WeakMap();
  #pointed = { row: null, since: 0 };
  /** The ladder's place on the page, and since when it has been there. */
  #place = { top: 0, since: 0 };
  #isTaking = false;

  /** `area` contains the ladder. `onSwitch` is called when the user turns one-click trading on or off. */
  constructor(area, ticket, onSwitch) {
    [this.#area, this.#ticket] = [area, ticket];
    this.node = el("label.one-click", this.#switch, el("span", el("b", "One-click trading"), this.#hint));
    this.#switch.addEventListener("change", () => {
      this.#switch.checked &&= ticket.ensureToken();
      onSwitch();
    });
    const recallAll = () => area.querySelectorAll("tbody tr").forEach((row) => this.#recall(row));
    new MutationObserver(recallAll).observe(area, { subtree: true, childList: true, attributeFilter: ["value"] });
    area.addEventListener("pointerover", ({ target }) => {
      const row = target.closest("tr");
      if (row !== this.#pointed.row) this.#pointed = { row, since: performance.now() };
    });
    area.addEventListener("pointerleave", () => (this.#pointed = { row: null, since: 0 }));
    area.addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
    area.addEventListener("click", (event) => this.#onClick(event));
  }

  get isOn() {
    return this.#switch.checked;
  }

  /** Follow the market: {symbol, mayTrade, isOutdated}. Another instrument turns one-click trading off. */
  show(market) {
    if (market.symbol !== this.#market.symbol || !market.mayTrade) this.#switch.checked = false;
    this.#market = market;
    this.node.hidden = !market.mayTrade;
    const quantity = grouped(this.#ticket.quantity);
    const effect = `An ask buys ${quantity}; a bid sells it`;
    patch(this.#hint, this.isOn ? effect : "Off: a price goes to the ticket");
    this.#hasJustMoved();
  }

  #recall(row) {
    if (!this.#rows.has(row)) this.#rows.set(row, { price: new ShownPrices(), own: new ShownPrices() });
    const { price, own } = this.#rows.get(row);
    const show = (shown, selector) => shown.show(row.querySelector(selector)?.value);
    return { shown: price, prices: show(price, "button.price"), orders: show(own, "button.own") };
  }

  /** Return whether another row may be where the user was aiming, because a panel above has changed its height. */
  #hasJustMoved() {
    const [top, now] = [this.#area.getBoundingClientRect().top + scrollY, performance.now()];
    if (Math.abs(top - this.#place.top) > TOLERANCE_PX) this.#place = { top, since: now };
    return now - this.#place.since < READ_MS;
  }

  #onClick({ target, pointerType, detail, clientX }) {
    const row = target.closest(":is(.asks, .bids) tr");
    if (!row) return;
    const [{ shown, prices, orders }, cell] = [this.#recall(row), target.closest("td")];
    // A row that has just become empty has only one cell.
    const isInLastColumn = clientX >= this.#area.querySelector("th:last-child").getBoundingClientRect().left;
    if (cell?.matches(".yours") || (row.matches(".empty") && isInLastColumn)) return detail > 1 || this.#cancel(orders);
    if (!this.isOn) return this.#choose(prices, pointerType);
    if (detail > 1 || !(cell?.cellIndex < TAKING_CELLS) || prices.every(({ price }) => price === null)) return;
    if (row.matches(".empty")) return refuse("that price has just gone.");
    const side = row.matches(".asks tr") ? "buy" : "sell";
    this.#take(side, shown.findLimit(side));
  }

  /** If the row has changed while the user pointed at it, the ticket gets the price that it showed before. */
  #choose(prices, pointerType) {
    // A finger and the keyboard do not show since when the user has been aiming at the row.
    const aimedSince = pointerType === "mouse" ? this.#pointed.since : 0;
    const price = (prices.findLast(({ since }) => since <= aimedSince) ?? prices[0]).price ?? prices.at(-1).price;
    if (!price) return;
    if (prices.length > 1) announce(`That row changed just before your click. The ticket has ${grouped(price)}.`);
    this.#ticket.setPrice(price, prices.length === 1);
  }

  async #take(side, price) {
    if (this.#isTaking) return refuse("the previous order was sent only a moment ago.");
    if (this.#market.isOutdated) return refuse("the order book is out of date.");
    if (this.#hasJustMoved()) return refuse("the order book moved just before your click.");
    const quantity = this.#ticket.readQuantity();
    if (quantity === null) return refuse("correct the quantity in the ticket.");
    this.#isTaking = true;
    await Promise.all([takePrice({ symbol: this.#market.symbol, side, price, quantity }), sleep(DOUBLE_CLICK_MS)]);
    this.#isTaking = false;
  }

  /** Cancel the orders that a row has shown, also if they have just moved to another one. */
  async #cancel(history) {
    const shown = new Set(history.map(({ price: ids }) => ids).filter(Boolean));
    if (!shown.size) return;
    if (shown.size > 1 || this.#hasJustMoved()) return refuse("your orders moved just before your click.");
    for (const id of [...shown][0].split(",")) {
      try {
        announce(`Canceled: ${describeOrder(await sendUntilAnswered("DELETE", `orders/${id}`))}`);
      } catch (error) {
        if (!(error instanceof ApiError)) throw error;
        announce(`Cancel ${error.isFinal ? "rejected" : "not confirmed"}: ${error.message}`, "error");
      }
    }
  }
}

function refuse(reason) {
  announce(`Nothing was sent: ${reason}`, "error");
}
