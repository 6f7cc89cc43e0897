// The ticket's optional terms. They are folded away, so the summary names those that the order will have.

import { el, patch } from "./dom.js";
import { grouped } from "./format.js";
import { tidyDecimal } from "./numbers.js";
import { field, select, textInput } from "./widgets.js";

const SELF_TRADE_MODES = {
  "": "Default",
  cancel_newest: "Cancel newest",
  cancel_oldest: "Cancel oldest",
  cancel_both: "Cancel both",
  decrement: "Decrement",
};

export class Instructions {
  #inputs = {
    display: textInput({ name: "display_quantity", inputmode: "decimal" }),
    minimum: textInput({ name: "min_quantity", inputmode: "decimal" }),
    postOnly: select("post_only", { "": "No", yes: "Yes" }),
    selfTrade: select("self_trade_prevention", SELF_TRADE_MODES),
    expiry: el("input", { name: "expire_time", type: "datetime-local", max: "2199-12-31T23:59" }),
  };
  #summary = el("summary");

  constructor() {
    const { display, minimum, postOnly, selfTrade, expiry } = this.#inputs;
    const fields = [
      field("Iceberg shows", display),
      field("Minimum fill", minimum),
      field("Post only", postOnly),
      field("Self-trades", selfTrade),
      field("Good till (your local time)", expiry, "wide"),
    ];
    this.node = el("details.instructions.wide", this.#summary, el("div", fields));
    this.node.addEventListener("input", () => this.#render());
    this.node.addEventListener("invalid", () => (this.node.open = true), true);
    this.#render();
  }

  /** Return the order's fields, as the member API names them. Those that are not set are undefined. */
  read(lot) {
    const { display, minimum, postOnly, selfTrade, expiry } = this.#inputs;
    return {
      display_quantity: tidyDecimal(display.value.trim(), lot) || undefined,
      min_quantity: tidyDecimal(minimum.value.trim(), lot) || undefined,
      post_only: Boolean(postOnly.value) || undefined,
      self_trade_prevention: selfTrade.value || undefined,
      expire_time: expiry.value ? new Date(expiry.value).toISOString() : undefined,
    };
  }

  /** Ask for an expiry if the time in force needs one, and otherwise remove it. */
  requireExpiry(isRequired) {
    const { expiry } = this.#inputs;
    if (isRequired === expiry.required) return;
    expiry.required = isRequired;
    if (isRequired) this.node.open = true;
    else expiry.value = "";
    this.#render();
  }

  /** Remove the terms, which were meant for another instrument. */
  clear() {
    for (const input of Object.values(this.#inputs)) input.value = "";
    this.#render();
  }

  #render() {
    const terms = describeInstructions(this.read());
    patch(this.#summary, terms.length ? `More terms: ${terms.join(", ")}` : "More terms");
  }
}

/** Return a few words for each optional term of an order. */
export function describeInstructions(order) {
  const till = order.expire_time ? new Date(order.expire_time).toLocaleString() : order.expire_date;
  return [
    till && `till ${till}`,
    order.display_quantity && `shows ${grouped(order.display_quantity)}`,
    order.min_quantity && `at least ${grouped(order.min_quantity)}`,
    order.post_only && "post only",
    order.self_trade_prevention && `self-trade: ${SELF_TRADE_MODES[order.self_trade_prevention].toLowerCase()}`,
  ].filter(Boolean);
}
