// The order ticket. A submission has one client_order_id, which every retry repeats.

import { ApiError, memberToken, randomId, send, sleep } from "./api.js";
import { el, patch } from "./dom.js";
import { decimalsOf, formatLike, grouped, toLabel } from "./format.js";
import { getDemoTokens, openSignIn } from "./sign-in.js";
import { actionButton, field, form, onAction, panel, select, textInput } from "./widgets.js";

const TYPES = { limit: "Limit", market: "Market" };
const TIMES_IN_FORCE = { day: "Day", gtc: "GTC", ioc: "IOC", fok: "FOK" };
const CANCEL_REASONS = {
  IMMEDIATE_REMAINDER: "Nothing more was available at the price",
  FILL_OR_KILL: "The whole quantity was not available",
};
const DEFAULT_LOTS = 10;
const DOUBLE_CLICK_MS = 600; // the ticket stays locked for this long, even if the venue answers sooner
const UNANSWERED_KEY = "ordinal-unanswered-order"; // in sessionStorage, so that it survives a reload

export function decimalInput(name, value) {
  const title = "A number such as 10 or 9.95";
  return textInput({ name, value, title, required: "", inputmode: "decimal", pattern: "[0-9]+(\\.[0-9]+)?" });
}

export class Ticket {
  #member;
  #demoMember = null;
  #isSending = false;
  #followsMarket = true;
  #instrument = null;
  #inputs = {
    symbol: textInput({ name: "symbol", required: "", maxlength: 64 }),
    quantity: decimalInput("quantity"),
    price: decimalInput("price"),
    type: select("type", TYPES),
    timeInForce: select("time_in_force", TIMES_IN_FORCE),
  };
  #symbolField = field("Symbol", this.#inputs.symbol, "wide");
  #fields;
  #form;
  #owner = el("span.muted");
  #button = el("button.primary");
  #dismiss = actionButton("dismiss", "Dismiss");
  #report = el("p.report", { role: "status" });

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
    );
    this.#form = form(() => this.#submit(), this.#fields, this.#button, this.#dismiss, this.#report);
    this.node = panel("ticket", "Order ticket", this.#form, this.#owner);
    inputs.price.addEventListener("focus", () => (this.#followsMarket = false));
    this.#form.addEventListener("input", () => this.#render());
    this.#button.addEventListener("click", (event) => {
      if (event.detail > 1 || this.#needsToken) event.preventDefault();
      if (this.#needsToken) openSignIn();
    });
    onAction(this.#form, { dismiss: () => this.#finish("Check your orders and fills for its outcome.") });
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
    if (instrument.symbol !== this.#instrument?.symbol) {
      symbol.value = instrument.symbol;
      quantity.value = (DEFAULT_LOTS * instrument.lot).toFixed(decimalsOf(instrument.lot));
      price.value = "";
      this.#followsMarket = true;
    }
    this.#instrument = instrument;
    this.#render();
  }

  setPrice(price) {
    if (this.#fields.disabled) return;
    this.#followsMarket = false;
    this.#inputs.price.value = price;
    this.#inputs.type.value = "limit";
    this.#render();
  }

  /** Show the outcome of a cancel or an amendment. */
  report(content) {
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

  #read() {
    const { symbol, quantity, price, type, timeInForce } = this.#inputs;
    const terms = { symbol: symbol.value.trim(), side: this.#form.elements.side.value, quantity: quantity.value };
    if (type.value === "market") return { ...terms, type: "market" };
    return { ...terms, type: "limit", price: price.value, time_in_force: timeInForce.value };
  }

  #render() {
    const { price, type, timeInForce } = this.#inputs;
    const unanswered = this.#unanswered;
    const best = this.#instrument?.[this.#form.elements.side.value === "buy" ? "ask" : "bid"];
    if (this.#followsMarket && best && !unanswered && document.activeElement !== price) price.value = best.price;
    price.disabled = timeInForce.disabled = type.value === "market";
    const isStuck = unanswered !== null && !this.#isSending;
    this.#fields.disabled = isStuck;
    this.#dismiss.hidden = !isStuck;
    this.#button.ariaDisabled = String(this.#isSending || !this.#member.mayTrade);
    const demo = !memberToken.get() && this.#demoMember;
    patch(this.#button, this.#needsToken ? "Sign in to trade" : isStuck ? "Retry" : describeOrder(this.#read()));
    patch(
      this.#owner,
      demo ? `Demo, as ${demo.participant}` : [this.#member.participant, !this.#member.mayTrade && ", read-only"],
    );
  }

  async #submit() {
    if (this.#button.ariaDisabled === "true") return;
    if (!memberToken.get()) this.#member.signIn(this.#demoMember.token);
    const isRetry = this.#unanswered !== null;
    const order = this.#unanswered ?? { client_order_id: `web-${randomId()}`, ...this.#read() };
    sessionStorage.setItem(UNANSWERED_KEY, JSON.stringify({ token: memberToken.get(), order }));
    const lock = sleep(DOUBLE_CLICK_MS);
    this.#isSending = true;
    patch(this.#report, "Sending…");
    this.#render();
    try {
      this.#finish(describeOutcome(await send("POST", "orders", JSON.stringify(order)), this.#instrument?.tick));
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
function formatAverage(average, example) {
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
