// The order ticket. A submission has one client_order_id, which every retry repeats.
// Every order has a limit, and that is never worse than a price that the user has had time to read (decision 166).

import { ApiError, memberToken, randomId, sendUntilAnswered, sleep, storageKey } from "./api.js";
import { describeNeed, hasEnded } from "./contract.js";
import { el, patch } from "./dom.js";
import { decimalsOf, formatLike, grouped, toLabel } from "./format.js";
import { Instructions } from "./instructions.js";
import { announce } from "./notices.js";
import { parseDecimal, tidyDecimal } from "./numbers.js";
import { DOUBLE_CLICK_MS, READ_MS } from "./reading.js";
import { getDemoTokens, openSignIn } from "./sign-in.js";
import { actionButton, field, form, onAction, panel, select, textInput } from "./widgets.js";

const TYPES = { limit: "Limit", market: "Market" };
const TIMES_IN_FORCE = { day: "Day", gtc: "GTC", gtd: "GTD", ioc: "IOC", fok: "FOK" };
const CANCEL_REASONS = {
  IMMEDIATE_REMAINDER: "Nothing more was available at the price",
  FILL_OR_KILL: "The whole quantity was not available",
  MIN_QTY_NOT_MET: "Less than the minimum was available",
  SELF_TRADE: "It would have traded with your own order",
  CONTRACT_CLOSED: "Trading in the contract has ended",
  DESCRIPTION_CHANGED: "The contract has a new description",
  REPLACE_REFUSED: "Its amendment was refused, and it must not trade on its old terms",
};
const DEFAULT_LOTS = 10;
const UNANSWERED_KEY = storageKey("ordinal-unanswered-order"); // in sessionStorage, so that it survives a reload

/** An input for a price or a quantity. An initial `value` from the venue has the decimals of the tick or lot size. */
export function decimalInput(name, value) {
  const title = "A number such as 10 or 9.95, without thousands separators";
  const input = textInput({ name, value, title, required: "", inputmode: "decimal" });
  setStep(input, value);
  return input;
}

/** Set the tick or lot size. The input's form tidies what `parseDecimal` accepts, and the pattern stops the rest. */
function setStep(input, step) {
  if (step) input.dataset.step = step;
  const notThousands = step && decimalsOf(step) < 3 ? "(?!0*[1-9][0-9]*\\.[0-9]{3}$)" : "";
  input.pattern = `${notThousands}[0-9]+(\\.[0-9]+)?`;
}

function readDecimal(input) {
  return tidyDecimal(input.value, input.dataset.step);
}

export class Ticket {
  #member;
  #demoMember = null;
  #isSending = false;
  #followsMarket = true;
  #isPointedAt = false;
  #isTimeInForceChosen = false;
  /** For READ_MS after the ticket has set the price: {earlier}, the price that it replaced, if there was one. */
  #unread = null;
  /** While the report is about an order that was open: {id, note}. */
  #reported = null;
  #instrument = null;
  #inputs = {
    symbol: textInput({ name: "symbol", required: "", maxlength: 64 }),
    quantity: decimalInput("quantity"),
    price: decimalInput("price"),
    type: select("type", TYPES),
    timeInForce: select("time_in_force", TIMES_IN_FORCE),
  };
  #symbolField = field("Symbol", this.#inputs.symbol, "wide");
  #instructions = new Instructions();
  #fields;
  #form;
  #owner = el("span.muted");
  #button = el("button.primary");
  #dismiss = actionButton("dismiss", "Dismiss");
  #report = el("p.report", { role: "status" });
  #moved = el("p.moved");
  #need = el("p.need");

  constructor(member) {
    const inputs = this.#inputs;
    const side = (value) =>
      el("label", el("input", { type: "radio", name: "side", value, checked: value === "buy" && "" }), toLabel(value));
    this.#member = member;
    this.#symbolField.hidden = true;
    this.#fields = el(
      "fieldset",
      el("div.sides.wide", { role: "radiogroup", "aria-label": "Side" }, side("buy"), side("sell")),
      this.#symbolField,
      field("Quantity", inputs.quantity),
      field("Price", inputs.price),
      field("Type", inputs.type),
      field("Time in force", inputs.timeInForce),
      this.#instructions.node,
    );
    const below = [this.#need, this.#button, this.#dismiss, this.#report, this.#moved];
    this.#form = form(() => this.#submit(), this.#fields, below);
    this.node = panel("ticket", "Order ticket", this.#form, this.#owner);
    this.#form.addEventListener("input", ({ target }) => this.#onEdit(target));
    // The browser's own hint soon disappears, and the previous order's report would then pass for this one's.
    for (const input of [inputs.quantity, inputs.price]) {
      input.addEventListener("invalid", () => this.#readNumber(input));
    }
    this.#form.addEventListener("focusout", () => setTimeout(() => this.#render()));
    for (const type of ["pointerenter", "pointerleave"]) {
      this.node.addEventListener(type, () => {
        this.#isPointedAt = type === "pointerenter";
        this.#render();
      });
    }
    this.#button.addEventListener("click", (event) => {
      if (event.detail > 1 || this.#needsToken) event.preventDefault();
      if (this.#needsToken) openSignIn();
    });
    onAction(this.#form, {
      dismiss: () => this.#finish("Check your orders and fills for its outcome."),
      follow: () => {
        this.#clearPrice();
        this.#button.focus(); // this button is about to disappear
        this.#render();
      },
    });
    member.addEventListener("change", () => this.#render());
    if (this.#unanswered) this.#reportUnknown(this.#unanswered);
    if (!memberToken.get()) this.#findDemoMember();
    this.#render();
  }

  /** In a demo, the first order signs in. */
  async #findDemoMember() {
    this.#demoMember = (await getDemoTokens()).tokens[0] ?? null;
    this.#render();
  }

  /** Let the user type the symbol, for a venue without market data. */
  askForSymbol(symbol) {
    this.#symbolField.hidden = false;
    this.#inputs.symbol.value = symbol ?? "";
    this.#render();
  }

  /** Follow the market's instrument. Until the user sets a price, it is the best one of the other side. */
  showInstrument(instrument) {
    const { symbol, quantity, price } = this.#inputs;
    setStep(quantity, instrument.lot);
    setStep(price, instrument.tick);
    if (instrument.symbol !== this.#instrument?.symbol) {
      symbol.value = instrument.symbol;
      this.#instructions.clear();
      const size = Math.min(DEFAULT_LOTS * instrument.lot, instrument.max_position ?? Infinity);
      quantity.value = size.toFixed(decimalsOf(instrument.lot));
      this.#clearPrice();
    }
    this.#instrument = instrument;
    this.#render();
  }

  /** Set a price from the order book. Unless `isRead`, the ticket shows it for a moment before it can be sent. */
  setPrice(price, isRead) {
    if (this.#fields.disabled) return;
    this.#followsMarket = false;
    this.#showPrice(price, null);
    if (isRead) this.#unread = null;
    this.#inputs.type.value = "limit";
    this.#render();
  }

  /** The quantity as decimal text. If it is no number, the ticket says why, and this is null. */
  readQuantity() {
    return this.#readNumber(this.#inputs.quantity);
  }

  /** Return whether there is a token for an order. In a demo, this signs in. */
  ensureToken() {
    if (this.#needsToken) openSignIn();
    else if (!memberToken.get()) this.#member.signIn(this.#demoMember.token);
    return Boolean(memberToken.get());
  }

  /** The quantity as it would be sent, if it is valid. */
  get quantity() {
    return readDecimal(this.#inputs.quantity);
  }

  #readNumber(input) {
    try {
      return parseDecimal(input.value, input.dataset.step);
    } catch (error) {
      this.report(`Nothing was sent. ${error.message}`);
      return null;
    }
  }

  /** Show the outcome of a cancel or an amendment. */
  report(content) {
    this.#reported = null;
    patch(
      this.#report,
      content,
      this.#unanswered && !this.#isSending && el("b", ` Still unknown: ${describeOrder(this.#unanswered)}.`),
    );
  }

  get #needsToken() {
    return !memberToken.get() && !this.#demoMember;
  }

  /** The order that was sent with the current token, and whose outcome is not known. */
  get #unanswered() {
    const stored = JSON.parse(sessionStorage.getItem(UNANSWERED_KEY));
    return stored && stored.token === memberToken.get() ? stored.order : null;
  }

  get #side() {
    return this.#form.elements.side.value;
  }

  get #isMarket() {
    return this.#inputs.type.value === "market";
  }

  /** Whether the price has only just appeared, so that there is no earlier one to send instead. */
  get #isUnreadable() {
    return this.#unread?.earlier === null && this.#unanswered === null;
  }

  /** A market order does not rest, unless it has to wait for the end of an auction. */
  get #defaultTimeInForce() {
    return this.#isMarket && !this.#instrument?.status.endsWith("_auction") ? "ioc" : "day";
  }

  /** The best price of the other side or, for a market order, the last one that its quantity would reach. */
  get #marketPrice() {
    const [best, levels, sign] = this.#side === "buy" ? ["ask", "asks", 1] : ["bid", "bids", -1];
    if (!this.#isMarket) return this.#instrument?.[best]?.price;
    const book = this.#instrument?.[levels] ?? [];
    let rest = Number(this.quantity);
    const last = book.find((level) => (rest -= level.quantity) <= 0) ?? book.at(-1) ?? this.#instrument?.[best];
    // In an auction, a bound that falls short of the indicative price would not trade.
    const indicative = this.#instrument?.indication?.price;
    return indicative && (!last || sign * (indicative - last.price) > 0) ? indicative : last?.price;
  }

  #onEdit(input) {
    const { price, quantity, type, timeInForce } = this.#inputs;
    if (input.name === "expire_time" && input.value) timeInForce.value = "gtd";
    if (input === timeInForce || timeInForce.value === "gtd") this.#isTimeInForceChosen = true;
    if (input === type && this.#isMarket && timeInForce.value !== "fok") this.#isTimeInForceChosen = false;
    const isAnotherOrder = input.name === "side" || input === type || (input === quantity && this.#isMarket);
    if (input === price) [this.#followsMarket, this.#unread] = [false, null];
    else if (input === type && this.#isMarket && this.#marketPrice) this.#clearPrice();
    else if (isAnotherOrder && this.#followsMarket && price.value !== this.#marketPrice) this.#clearPrice();
    else if (isAnotherOrder && this.#unread) this.#unread.earlier = null;
    this.#render();
  }

  #clearPrice() {
    [this.#inputs.price.value, this.#followsMarket, this.#unread] = ["", true, null];
  }

  #showPrice(price, earlier) {
    const unread = { earlier };
    [this.#inputs.price.value, this.#unread] = [price, unread];
    setTimeout(() => {
      if (this.#unread === unread) this.#unread = null;
      this.#render();
    }, READ_MS);
  }

  /** Take the market's price, unless the user is about to send the shown one. Return it if it is held back for that. */
  #followMarket() {
    const [wanted, shown] = [this.#marketPrice, this.#inputs.price.value];
    if (!this.#followsMarket || this.#unanswered || !wanted || wanted === shown) return null;
    if (shown && (this.#isPointedAt || this.#form.querySelector(":focus-visible"))) return wanted;
    if (document.activeElement === this.#inputs.price) return wanted; // the user may be about to type
    if (!this.#unread) this.#showPrice(wanted, shown || null);
    return null;
  }

  /** A market order is sent as a limit order at its bound. */
  #read() {
    const { symbol, price, timeInForce } = this.#inputs;
    const terms = { symbol: symbol.value.trim(), side: this.#side, quantity: this.quantity, type: "limit" };
    const instructions = this.#instructions.read(this.#instrument?.lot);
    return { ...terms, price: readDecimal(price), time_in_force: timeInForce.value, ...instructions };
  }

  /** Return the order to send. If the price has just become worse, it has the earlier one, and a `note` says so. */
  #readSafely() {
    const [order, earlier] = [this.#read(), this.#unread?.earlier];
    const isWorse = earlier && (order.side === "buy" ? order.price - earlier : earlier - order.price) > 0;
    if (!isWorse) return { order };
    const note = ` The price changed to ${grouped(order.price)} too late to be read, so the earlier one was sent.`;
    return { order: { ...order, price: earlier }, note };
  }

  #describeButton() {
    const order = this.#read();
    if (!this.#isMarket) return describeOrder(order);
    const bound = order.price && `, ${order.side === "buy" ? "up" : "down"} to ${grouped(order.price)}`;
    return describeOrder({ ...order, type: "market" }) + bound;
  }

  /** Return why the ticket cannot be sent now, if it cannot. */
  #findObstacle() {
    if (!this.#member.mayTrade) return "this token is read-only.";
    if (this.#isSending) return "the previous order was sent only a moment ago.";
    // A retry stays possible, because it finds out what became of the order.
    if (this.#instrument && hasEnded(this.#instrument) && !this.#unanswered) return "trading has ended.";
    return this.#isUnreadable ? "the price has only just appeared. Read it, and press the button again." : null;
  }

  /** Replace "Accepted" once the order has ended, for example because the contract has closed. */
  #followReportedOrder() {
    const latest = this.#reported && this.#member.findLatest(this.#reported.id);
    if (latest && !Number(latest.open_quantity)) this.report([describeOutcome(latest, null), this.#reported.note]);
  }

  #render() {
    this.#followReportedOrder();
    const unanswered = this.#unanswered;
    const heldBack = this.#followMarket();
    patch(this.#moved, heldBack && [`The market is now at ${grouped(heldBack)}.`, actionButton("follow", "Use it")]);
    this.#moved.hidden = !heldBack;
    const { timeInForce } = this.#inputs;
    if (!this.#isTimeInForceChosen && timeInForce.value !== this.#defaultTimeInForce) {
      timeInForce.value = this.#defaultTimeInForce;
    }
    this.#instructions.requireExpiry(timeInForce.value === "gtd");
    const need = this.#instrument && describeNeed(this.#read(), this.#instrument, this.#member);
    patch(this.#need, need);
    this.#need.hidden = !need;
    const isStuck = unanswered !== null && !this.#isSending;
    this.#fields.disabled = isStuck;
    this.#dismiss.hidden = !isStuck;
    this.#button.ariaDisabled = String(!this.#needsToken && this.#findObstacle() !== null);
    const demo = !memberToken.get() && this.#demoMember;
    patch(this.#button, this.#needsToken ? "Sign in to trade" : isStuck ? "Retry" : this.#describeButton());
    const { participant, displayName, mayTrade } = this.#member;
    const name = participant && el("bdi", displayName ?? participant);
    patch(this.#owner, demo ? `Demo, as ${demo.participant}` : [name, !mayTrade && ", read-only"]);
  }

  async #submit() {
    const obstacle = this.#findObstacle();
    if (obstacle) return announce(`Nothing was sent: ${obstacle}`, "error");
    if (!this.ensureToken()) return;
    const isRetry = this.#unanswered !== null;
    const { order: terms, note } = isRetry ? {} : this.#readSafely();
    const order = this.#unanswered ?? { client_order_id: `web-${randomId()}`, ...terms };
    this.#member.sentOrder = order.client_order_id;
    sessionStorage.setItem(UNANSWERED_KEY, JSON.stringify({ token: memberToken.get(), order }));
    const lock = sleep(DOUBLE_CLICK_MS);
    this.#isSending = true;
    this.report("Sending…");
    this.#render();
    try {
      const outcome = await sendUntilAnswered("POST", "orders", JSON.stringify(order));
      if (Number(outcome.open_quantity)) this.#reported = { id: outcome.order_id, note };
      this.#finish([describeOutcome(outcome, this.#instrument?.tick), note]);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (isRetry ? error.isFinalForRetry : error.isFinal) this.#finish(describeReject(error, "Order"));
      else this.#reportUnknown(order, error.message);
    }
    await lock;
    this.#isSending = false;
    this.#render();
  }

  #finish(report) {
    if (!this.node.isConnected) return; // the view was opened again, and its ticket's Retry needs the stored order
    sessionStorage.removeItem(UNANSWERED_KEY);
    patch(this.#report, report);
    this.#render();
  }

  #reportUnknown(order, reason) {
    const summary = `${describeOrder(order)}: outcome unknown. `;
    patch(this.#report, el("b", summary), "A retry cannot enter the order twice. ", el("span.muted", reason));
  }
}

export function describeOrder({ side, quantity, symbol, type, price }) {
  const limit = type === "market" ? "at market" : price && `at ${grouped(price)}`;
  return [toLabel(side), grouped(quantity), symbol, limit].filter(Boolean).join(" ");
}

/** Describe the ApiError of a request, such as "Cancel". */
export function describeReject(error, request, isFinal = error.isFinal) {
  return el("span.down", el("b", `${request} ${isFinal ? "rejected" : "not confirmed"}: `), error.message);
}

/** The venue omits the trailing zeros of an average. */
export function formatAverage(average, example) {
  return example && decimalsOf(average) < decimalsOf(example) ? formatLike(Number(average), example) : grouped(average);
}

function describeOutcome(order, tick) {
  const { status, filled_quantity, average_price, reason } = order;
  const outcome = { new: "Accepted", pending_new: "Pending" }[status] ?? toLabel(status);
  const filled =
    Number(filled_quantity) > 0 &&
    ` ${grouped(filled_quantity)} filled at ${formatAverage(average_price, order.price ?? tick)}.`;
  return [
    el("b", `${outcome}: `),
    `${describeOrder(order)}.`,
    filled,
    reason && ` ${CANCEL_REASONS[reason] ?? toLabel(reason.toLowerCase())}.`,
  ];
}
