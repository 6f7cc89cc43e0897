// Offers a token only what its role may do. The style sheet hides the rest, and the venue checks every command anyway.

import { get, poll } from "./api.js";
import { actionButton } from "./widgets.js";

/** Keep the page's role up to date until `signal` is aborted. No command is offered until the role is known. */
export function followRole(signal) {
  delete document.body.dataset.role;
  const refresh = async () => (document.body.dataset.role = (await get("operator/role", {}, signal)).role);
  poll(refresh, () => {}, 2000, signal);
}

/** Mark an element as being only for a role and for administrators, and return it. */
export function restrict(role, node) {
  node.dataset.needs = role;
  return node;
}

export const operatorButton = (...button) => restrict("market_operator", actionButton(...button));
export const adminButton = (...button) => restrict("administrator", actionButton(...button));
