// The player's buttons: take the bid or the ask, enter an order at a price of one's own, and cancel an order.

import { ApiError, send, sendUntilAnswered, sleep } from "../api.js";
import { el, patch } from "../dom.js";
import { decimalsOf, grouped, toLabel } from "../format.js";
import { announce } from "../notices.js";
import { parseDecimal } from "../numbers.js";
import { DOUBLE_CLICK_MS, guardRowButtons } from "../reading.js";
import { ShownPrices, enterOrder, takePrice } from "../take.js";
import { onAction, textInput } from "../widgets.js";
import { DEPTH } from "./live.js";
import { largePrice, sentence } from "./parts.js";

const QUANTITIES = [1, 5, 10];
const SIDES = ["sell", "buy"];
const RECONNECTING = "Reconnecting…";
const NOT_TRADING = "trading has stopped.";
const REJECTS = {
  INSTRUMENT_HALTED: NOT_TRADING,
  INSTRUMENT_DELISTED: NOT_TRADING,
  CONTRACT_CLOSED: NOT_TRADING,
  INSUFFICIENT_CREDIT: "you have too little cash. Try a smaller quantity, or cancel an order.",
  TOO_MANY_OPEN_ORDERS: "you have too many open orders. Cancel one first.",
  THROTTLED: "you, or your bot, sent too many orders. Wait a moment.",
  KILL_SWITCH: "the teacher has stopped your trading.",
};

export class TradingPanel {
  /** The arguments of the latest `show`. */
  #view = null;
  /** By side, the ShownPrices of each level. */
  #shown = null;
  #isSending = false;
  #quantity = textInput({ inputmode: "numeric", placeholder: "Other", "aria-label": "Other quantity" });
  #preset = QUANTITIES[0];
  #price = textInput({ inputmode: "decimal", placeholder: "Your price", "aria-label": "Your price" });
  #parts = { orders: el("div.my-orders"), presets: el("div.presets"), takes: el("div.takes"), depth: el("div.depth") };
  #limits = SIDES.map((side) => el(`button.limit.${side}`, { "data-action": "limit", value: side }));

  constructor() {
    const { orders, presets, takes, depth } = this.#parts;
    const step = (value, label, sign) => el("button", { "data-action": "step", value, "aria-label": label }, sign);
    const stepper = el("div.stepper", step(-1, "Lower price", "−"), this.#price, step(1, "Higher price", "+"));
    this.node = el(
      "section.trading",
      { "aria-label": "Trade" },
      orders,
      el(
        "div.quantities",
        { role: "group", "aria-label": "Quantity" },
        el("span.muted", "Quantity"),
        presets,
        this.#quantity,
      ),
      takes,
      depth,
      el("div.limits", this.#limits[0], stepper, this.#limits[1]),
    );
    guardRowButtons(orders);
    this.node.addEventListener("input", () => this.#render());
    onAction(this.node, {
      preset: (value) => {
        [this.#preset, this.#quantity.value] = [Number(value), ""];
        this.#render();
      },
      step: (direction) => this.#step(Number(direction)),
      take: (place) => this.#send(() => this.#take(...place.split(" "))),
      limit: (side) => this.#send(() => this.#enterLimit(side)),
      cancel: (id) => cancel(sendUntilAnswered, `orders/${id}`),
      // A repeated request could cancel an order that was entered in between.
      cancelAll: (symbol) => cancel(send, `orders?${new URLSearchParams({ symbol })}`),
    });
  }

  /** Show {contract, phase, isLive, book, member}. `book` is null unless it is current. */
  show(view) {
    if (view.contract.symbol !== this.#view?.contract.symbol) {
      const levels = () => Array.from({ length: DEPTH }, () => new ShownPrices());
      this.#shown = { buy: levels(), sell: levels() };
      this.#price.value = "";
    }
    this.#view = view;
    this.#render();
  }

  /** Why no order can be sent now, or null. */
  get #obstacle() {
    const { phase, isLive, book, member } = this.#view;
    if (!isLive || !book || !member.isLive) return RECONNECTING;
    if (phase !== "running") return "Paused";
    return book.status === "continuous" ? null : "Not trading";
  }

  #readQuantity() {
    if (!this.#quantity.value.trim()) return String(this.#preset);
    const quantity = Number(parseDecimal(this.#quantity.value, "1"));
    if (!Number.isSafeInteger(quantity) || quantity < 1)
      throw new Error("The quantity must be a whole number above 0.");
    return String(quantity);
  }

  #readPrice() {
    const { tick, max_price } = this.#view.contract;
    if (!this.#price.value.trim()) throw new Error("Enter your price first.");
    const price = parseDecimal(this.#price.value, tick);
    const isInRange = Number(price) > 0 && price - max_price <= 0;
    if (!isInRange) throw new Error(`The price must be between ${grouped(tick)} and ${grouped(max_price)}.`);
    return price;
  }

  /** Change the price by one tick. An empty field starts from the market's price. */
  #step(direction) {
    const { contract, book } = this.#view;
    const { tick, max_price, mark } = contract;
    const [bid, ask] = [book?.bids[0]?.price, book?.asks[0]?.price];
    const middle = bid && ask ? (Number(bid) + Number(ask)) / 2 : (mark ?? bid ?? ask ?? max_price / 2);
    const typed = readOrNull(() => this.#readPrice());
    const ticks = typed === null ? Math.round(middle / tick) : Math.round(typed / tick) + direction;
    this.#price.value = Math.min(max_price, Math.max(1, ticks) * tick).toFixed(decimalsOf(tick));
    this.#render();
  }

  /** Run `start`, which throws an Error with a message if the user's input is invalid, and otherwise sends an order. */
  async #send(start) {
    let outcome;
    try {
      outcome = start();
    } catch (error) {
      return announce(error.message, "error");
    }
    this.#isSending = true;
    this.#render();
    await Promise.allSettled([outcome, sleep(DOUBLE_CLICK_MS)]);
    this.#isSending = false;
    this.#render();
  }

  #take(side, index) {
    const { contract } = this.#view;
    const price = this.#shown[side][index].findLimit(side);
    const terms = { symbol: contract.symbol, side, quantity: this.#readQuantity(), price };
    return takePrice(terms, (error) => explainReject(error, contract));
  }

  #enterLimit(side) {
    const { contract } = this.#view;
    const terms = { symbol: contract.symbol, side, quantity: this.#readQuantity(), price: this.#readPrice() };
    this.#price.blur(); // a phone's keyboard hides the outcome
    return enterOrder(terms, (error) => explainReject(error, contract)).then((order) => {
      if (!Number(order?.open_quantity)) return;
      announce(`Your order to ${side} ${grouped(order.open_quantity)} at ${grouped(order.price)} is waiting.`);
    });
  }

  #render() {
    const [{ contract, member }, { orders, presets, takes, depth }] = [this.#view, this.#parts];
    const own = [...member.orders.values()].filter(({ symbol }) => symbol === contract.symbol);
    const [quantity, price] = [readOrNull(() => this.#readQuantity()), readOrNull(() => this.#readPrice())];
    const isOther = Boolean(this.#quantity.value.trim());
    const preset = (value) =>
      el(
        "button",
        { "data-action": "preset", value, "aria-pressed": String(!isOther && value === this.#preset) },
        value,
      );
    patch(
      orders,
      member.isLive || own.length ? listOrders(own, contract.symbol) : el("p.muted", "Loading your orders…"),
    );
    orders.classList.toggle("outdated", !member.isLive);
    patch(presets, QUANTITIES.filter((it) => it <= contract.max_position).map(preset));
    const columns = SIDES.map((side) =>
      this.#shown[side].map((_, index) => this.#takeButton(side, index, quantity, own)),
    );
    patch(
      takes,
      columns.map(([best]) => best),
    );
    patch(
      depth,
      columns.map(([, ...others]) => el("div", others)),
    );
    for (const button of this.#limits) {
      patch(
        button,
        el("b", toLabel(button.value), quantity && ` ${grouped(quantity)}`),
        " ",
        el("span", `at ${grouped(price) ?? "…"}`),
      );
      button.ariaDisabled = String(this.#obstacle !== null || this.#isSending);
    }
  }

  /** The button that takes a level of the book. A phone has room only for those of the best level, whose index is 0. */
  #takeButton(side, index, quantity, own) {
    const obstacle = this.#obstacle;
    const [name, levels, verb, nobody] =
      side === "buy" ? ["Ask", "asks", "offered", "No sellers"] : ["Bid", "bids", "wanted", "No buyers"];
    const level = obstacle === RECONNECTING ? null : this.#view.book[levels][index];
    this.#shown[side][index].show(level?.price);
    const isOwn = level && own.some((order) => order.side !== side && Number(order.price) === Number(level.price));
    const size = level && `${grouped(level.quantity)} ${verb}${isOwn ? ", with yours" : ""}`;
    const isIdle = obstacle !== null || !level;
    const attributes = {
      "data-action": "take",
      value: `${side} ${index}`,
      "aria-disabled": String(isIdle || this.#isSending),
    };
    const action = `${toLabel(side)} ${quantity ? `${grouped(quantity)} ` : ""}at`;
    const price = largePrice("b", level?.price);
    if (index > 0) {
      const label = level && `${action} ${level.price}`;
      return el(
        `button.${side}`,
        { ...attributes, "aria-label": label, hidden: !level && "" },
        price,
        el("small", size),
      );
    }
    const detail = el("small", obstacle ?? (level ? `${name} · ${size}` : nobody));
    return el(`button.take.${side}.${isIdle ? "idle" : ""}`, attributes, el("span", action), " ", price, " ", detail);
  }
}

function readOrNull(read) {
  try {
    return read();
  } catch {
    return null;
  }
}

function explainReject(error, { max_position, tick }) {
  const reason = {
    ...REJECTS,
    POSITION_LIMIT: `you can be long or short at most ${grouped(max_position)}, counting your open orders.`,
    PRICE_OFF_TICK: `prices go in steps of ${tick}.`,
  }[error.code];
  return reason ?? error.message;
}

/** The oldest order comes first, so that a new one moves no button. */
function listOrders(orders, symbol) {
  if (!orders.length) return el("p.muted", "You have no open orders.");
  const cell = ({ order_id, side, open_quantity, price }) => {
    const text = `${toLabel(side)} ${grouped(open_quantity)} at ${grouped(price) ?? "market"}`;
    const attributes = { "data-action": "cancel", value: order_id, "aria-label": `Cancel: ${text}` };
    return el("td", { "data-key": order_id }, el(`button.${side}`, attributes, text, el("span", "✕")));
  };
  return [
    el("div.order-row", el("table", { "aria-label": "Your open orders" }, el("tr", orders.map(cell)))),
    orders.length > 2 && el("button.secondary", { "data-action": "cancelAll", value: symbol }, "Cancel all"),
  ];
}

async function cancel(sendCancel, path) {
  try {
    const { canceled } = await sendCancel("DELETE", path);
    announce(canceled === undefined ? "Your order is canceled." : "Your orders are canceled.");
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const outcome = error.isFinal
      ? `Not canceled. ${sentence(error)}`
      : "The cancel was not confirmed. Check your orders.";
    announce(error.code === "ORDER_ENDED" ? "Too late to cancel: the order has traded or ended." : outcome, "error");
  }
}
