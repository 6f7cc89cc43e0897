// Signing in with a member's token or an operator's. A tab can hold one of each.

import { get, memberToken, operatorToken } from "./api.js";
import { closeButton, openDialog } from "./dialog.js";
import { el, patch } from "./dom.js";
import { INSTALL_COMMAND, WHEEL_URL } from "./install.js";
import { actionButton, field, form, onAction } from "./widgets.js";

const neverAborted = new AbortController().signal;
let demoTokens = { tokens: [], operator: null };

/** Return the published tokens of a demo venue: {tokens: [{participant, token}], operator}. Others have none. */
export async function getDemoTokens() {
  demoTokens = await get("demo-tokens", {}, neverAborted).catch(() => demoTokens);
  return demoTokens;
}

/** Return whether the member is a visitor of a demo, who can be its operator too. This needs `getDemoTokens` first. */
export function isDemoVisitor() {
  return Boolean(demoTokens.operator) && demoTokens.tokens.some(({ token }) => token === memberToken.get());
}

/** Keep a token or, for null, forget it. The page then opens its view again. */
export function useToken(store, secret) {
  if (secret === null) store.clear();
  else store.set(secret);
  document.querySelector("dialog")?.close();
  dispatchEvent(new Event("tokenchange"));
}

export function tokenForm(store, label, ...notes) {
  const input = el("input", { type: "password", required: "", pattern: "[ -~]+", autocomplete: "off" });
  const shortcuts = el("div.steps");
  const submit = () => useToken(store, input.value.trim());
  const node = form(submit, field(label, input), el("button.primary", "Sign in"), shortcuts, notes);
  node.classList.add("token-form");
  const secrets = new Map();
  onAction(shortcuts, { demo: (name) => useToken(store, secrets.get(name)), out: () => useToken(store, null) });
  const signOut = () => store.get() !== null && actionButton("out", "Sign out");
  patch(shortcuts, signOut());
  getDemoTokens().then(({ tokens, operator }) => {
    if (store === memberToken) for (const { participant, token } of tokens) secrets.set(participant, token);
    else if (operator) secrets.set("operator", operator);
    const button = (name) =>
      el("button.secondary", { type: "button", "data-action": "demo", value: name }, `Demo: ${name}`);
    patch(shortcuts, signOut(), [...secrets.keys()].map(button));
  });
  return node;
}

export function openSignIn() {
  if (document.querySelector("dialog")) return;
  openDialog(
    "Sign in",
    tokenForm(memberToken, "Member token, to trade"),
    tokenForm(operatorToken, "Operator token"),
    el(
      "div.install",
      el("p.hint", "To trade from Python, install ", el("a", { href: WHEEL_URL }, "the client"), ":"),
      el("code", INSTALL_COMMAND),
    ),
    el("div.buttons.last", el("p.hint", "Tokens are kept until you close this tab."), closeButton("Close")),
  );
}
