// Sandbox: the clients' open orders with steps to run by hand, the FIX messages, and the rules.

import { attempt, get, poll, send } from "../api.js";
import { el, patch } from "../dom.js";
import { timeOfDay, toLabel } from "../format.js";
import { errorNotice, field, form, notice, panel, scroller, table } from "../widgets.js";

const ACTIONS = ["accept", "fill", "reject", "cancel"];
const HIDDEN_TAGS = ["8", "9", "10", "35", "49", "52", "56"];
const DIRECTIONS = { in: "From client", out: "To client", event: "Event" };

const ORDER_COLUMNS = [
  ["ClOrdID", (order) => el("b", order.cl_ord_id), "title"],
  ["Status", describeStatus, "aside"],
  ["Session", (order) => order.session],
  ["Symbol", (order) => order.symbol],
  ["Side", (order) => toLabel(order.side)],
  ["Quantity", (order) => order.quantity, "number"],
  ["Price", (order) => order.price, "number"],
  ["Filled", (order) => order.filled_quantity, "number"],
  ["Step", (order) => el("div.steps", ACTIONS.map((action) => stepButton(order, action))), "text"],
];
const MESSAGE_COLUMNS = [
  ["Message", (entry) => el("b", entry.name || (entry.kind === "event" ? "–" : "Garbled")), "title"],
  ["Time (UTC)", (entry) => timeOfDay(entry.time, 3), "aside.muted"],
  ["Session", (entry) => entry.session],
  ["Direction", (entry) => DIRECTIONS[entry.kind]],
  ["Fields", describeFields, "text"],
];

function describeStatus(order) {
  return toLabel(order.status) + (order.requests.length ? `, awaits an answer to ${order.requests.join(", ")}` : "");
}

function stepButton(order, action) {
  const label = `${toLabel(action)} ${order.cl_ord_id}`;
  return el("button.secondary", { "data-id": order.id, "data-action": action, "aria-label": label }, toLabel(action));
}

function describeFields(entry) {
  if (!entry.fields.length) return entry.text.replaceAll("\x01", "|");
  return entry.fields
    .filter(({ tag }) => !HIDDEN_TAGS.includes(tag))
    .map(({ tag, name, value }) => [el("span.muted", name ? `${name}(${tag})=` : `${tag}=`), `${value} `]);
}

export function showSandbox(root, _query, signal) {
  const [orders, messages] = [scroller(notice("Loading…")), scroller(notice("Loading…"))];
  const [quantity, price, text] = ["the rest", "the limit", "none"].map((placeholder) => el("input", { placeholder }));
  const rules = el("textarea", { rows: 16, spellcheck: "false", "aria-label": "Rules in TOML" });
  const [stepResult, rulesResult] = [0, 1].map(() => el("p.result", { role: "status" }));
  const resetButton = el("button.secondary", "Reset everything");

  const run = (result, task) =>
    attempt(
      async () => {
        patch(result, await task());
        await refresh();
      },
      (error) => patch(result, el("span.down", error.message)),
      signal,
    );
  const loadRules = async () => void (rules.value = (await get("sandbox/rules", {}, signal)).text);
  const saveRules = () => run(rulesResult, async () => toLabel((await send("PUT", "sandbox/rules", rules.value)).message));

  async function refresh() {
    const [{ orders: open, total }, { messages: entries, omitted }] = await Promise.all([
      get("sandbox/orders", {}, signal),
      get("sandbox/messages", {}, signal),
    ]);
    const noOrders = notice("No open orders", "An order stays open if its rule does not fill it, as for the symbol PARTIAL.");
    const noMessages = notice("No messages", "Connect a FIX client with any CompIDs.");
    const moreOrders = total > open.length && notice(`${total - open.length} more`, "ordinal sandbox orders --all lists them.");
    const older = omitted > 0 && notice(`${omitted} older`, "ordinal sandbox messages --all prints them.");
    patch(orders, open.length ? table(ORDER_COLUMNS, open, "cards", (order) => order.id) : noOrders, moreOrders);
    patch(messages, entries.length ? table(MESSAGE_COLUMNS, entries.toReversed(), "cards") : noMessages, older);
  }

  orders.addEventListener("click", ({ target }) => {
    const { id, action } = target.dataset;
    if (!action) return;
    const inputs = Object.entries(action === "fill" ? { quantity, price, text } : { text });
    const keys = Object.fromEntries(inputs.map(([key, input]) => [key, input.value.trim()]).filter(([, value]) => value));
    run(stepResult, async () => {
      const order = await send("POST", `sandbox/orders/${id}/${action}`, JSON.stringify(keys));
      return `${order.cl_ord_id}: ${toLabel(order.status)}, ${order.filled_quantity} of ${order.quantity} filled`;
    });
  });
  resetButton.addEventListener("click", () => {
    if (!confirm("Disconnect all clients, and forget all sessions, orders and changed rules?")) return;
    run(stepResult, () => send("POST", "sandbox/reset").then(loadRules).then(() => "The sandbox is reset."));
  });

  const terms = el("div.terms", field("Fill quantity", quantity), field("Fill price", price), field("Text", text));
  root.append(
    panel("open-orders", "Open orders", [terms, stepResult, orders], resetButton),
    panel("fix-messages", "FIX messages, newest first", messages),
    panel("rules", "Rules", form(saveRules, rules, el("button.primary", "Apply rules"), rulesResult)),
  );
  attempt(loadRules, () => {}, signal);
  poll(refresh, (error) => [orders, messages].forEach((part) => patch(part, errorNotice(error))), 1000, signal);
}
