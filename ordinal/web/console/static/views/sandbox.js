// Sandbox: the FIX messages, the open orders and fills with steps to run by hand, a form to send a message, and the rules.

import { attempt, get, poll, send } from "../api.js";
import { el, patch } from "../dom.js";
import { timeOfDay, toLabel } from "../format.js";
import { errorNotice, field, form, notice, onSearch, panel, scroller, searchBox, table } from "../widgets.js";

const ACTIONS = ["accept", "fill", "reject", "cancel"];
const FILL_ACTIONS = ["bust", "correct"];
const SHOWN_FILLS = 100;
const SAMPLE_MESSAGE = "35=B|148=Closing early|33=1|58=At noon, or lines of a FIX log";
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
const FILL_COLUMNS = [
  ["ClOrdID", (fill) => el("b", fill.cl_ord_id), "title"],
  ["Fill", (fill) => `Fill ${fill.fill}`, "aside"],
  ...ORDER_COLUMNS.slice(2, 7),
  ["Step", (fill) => el("div.steps", FILL_ACTIONS.map((action) => stepButton(fill, action))), "text"],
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

function stepButton({ id, cl_ord_id, fill = "" }, action) {
  const label = `${toLabel(action)} ${fill && `fill ${fill} of `}${cl_ord_id}`;
  const attributes = { "data-id": id, "data-fill": String(fill), "data-action": action, "aria-label": label };
  return el("button.secondary", attributes, toLabel(action));
}

function describeFields(entry) {
  if (!entry.fields.length) return entry.text.replaceAll("\x01", "|");
  return entry.fields
    .filter(({ tag }) => !HIDDEN_TAGS.includes(tag))
    .map(({ tag, name, value }) => [el("span.muted", name ? `${name}(${tag})=` : `${tag}=`), `${value} `]);
}

export function showSandbox(root, _query, signal) {
  const [orders, fills, messages] = [0, 1, 2].map(() => scroller(notice("Loading…")));
  const [quantity, price, text] = ["the rest", "the limit", "none"].map((placeholder) => el("input", { placeholder }));
  const [newQuantity, newPrice] = [0, 1].map(() => el("input", { placeholder: "unchanged" }));
  const rules = el("textarea", { rows: 16, spellcheck: "false", "aria-label": "Rules in TOML" });
  const session = el("input", { placeholder: "as in the messages", required: true });
  const message = el("textarea", { rows: 3, spellcheck: "false", placeholder: SAMPLE_MESSAGE, "aria-label": "Message" });
  const [stepResult, fillResult, sendResult, rulesResult] = [0, 1, 2, 3].map(() => el("p.result", { role: "status" }));
  const sendButton = el("button.primary", "Send");
  const resetButton = el("button.secondary", "Reset");
  const keepSessions = el("input", { type: "checkbox", checked: true });
  const filter = searchBox("Filter messages", "");
  filter.placeholder = "Filter: OMS, 35=8, ClOrdID=7";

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
  const sendMessage = () =>
    run(sendResult, async () => {
      const path = `sandbox/sessions/${encodeURIComponent(session.value.trim())}/send`;
      return (await send("POST", path, JSON.stringify({ message: message.value }))).message;
    });

  async function refresh() {
    const search = filter.value.trim();
    const [{ orders: open, total }, standing, { messages: entries, omitted }] = await Promise.all([
      get("sandbox/orders", {}, signal),
      get("sandbox/fills", { limit: SHOWN_FILLS }, signal),
      get("sandbox/messages", { search }, signal),
    ]);
    const noOrders = notice("No open orders", "An order stays open if its rule does not fill it, as for the symbol PARTIAL.");
    const noMessages = search
      ? notice("No matching messages", "Filter by any text, a field such as ClOrdID=7, or a name such as Logon.")
      : notice("No messages", "Connect a FIX client with any CompIDs.");
    const moreOrders = total > open.length && notice(`${total - open.length} more`, "ordinal sandbox orders --all lists them.");
    const older = omitted > 0 && notice(`${omitted} older`, "ordinal sandbox messages --all prints them.");
    patch(orders, open.length ? table(ORDER_COLUMNS, open, "cards", (order) => order.id) : noOrders, moreOrders);
    const olderFills = standing.total - standing.fills.length;
    const moreFills = olderFills > 0 && notice(`${olderFills} older`, "ordinal sandbox bust and correct reach them.");
    const fillRows = table(FILL_COLUMNS, standing.fills, "cards", (fill) => `${fill.id}/${fill.fill}`);
    patch(fills, standing.total ? fillRows : notice("No fills", "A fill can be busted or corrected here."), moreFills);
    if (search !== filter.value.trim()) return; // a later request has the new filter
    patch(messages, entries.length ? table(MESSAGE_COLUMNS, entries.toReversed(), "cards") : noMessages, older);
  }

  const inputsOf = { fill: { quantity, price, text }, bust: {}, correct: { quantity: newQuantity, price: newPrice } };
  function runStep({ target, detail }) {
    const { id, action, fill } = target.dataset;
    if (!action || detail > 1) return; // the second click of a double click may land on a row that has just moved up
    const inputs = Object.entries(inputsOf[action] ?? { text });
    const keys = Object.fromEntries(inputs.map(([key, input]) => [key, input.value.trim()]).filter(([, value]) => value));
    if (fill) keys.fill = Number(fill);
    run(fill ? fillResult : stepResult, async () => {
      const order = await send("POST", `sandbox/orders/${id}/${action}`, JSON.stringify(keys));
      return `${order.cl_ord_id}: ${toLabel(order.status)}, ${order.filled_quantity} of ${order.quantity} filled`;
    });
  }
  [orders, fills].forEach((part) => part.addEventListener("click", runStep));
  resetButton.addEventListener("click", () => {
    const clients = keepSessions.checked ? "FIX clients stay connected." : "All clients are disconnected.";
    if (!confirm(`Forget all orders, messages and changed rules? ${clients}`)) return;
    const body = JSON.stringify({ keep_sessions: keepSessions.checked });
    run(stepResult, () => send("POST", "sandbox/reset", body).then(loadRules).then(() => "The sandbox is reset."));
  });
  onSearch(filter, () => attempt(refresh, (error) => patch(messages, errorNotice(error)), signal));

  const terms = el("div.terms", field("Fill quantity", quantity), field("Fill price", price), field("Text", text));
  const corrections = el("div.terms", field("Corrected quantity", newQuantity), field("Corrected price", newPrice));
  const reset = el("div.reset", el("label", keepSessions, "Keep clients connected"), resetButton);
  root.append(
    panel("fix-messages", "FIX messages, newest first", messages, filter),
    panel("open-orders", "Open orders", [terms, stepResult, orders], reset),
    panel("sandbox-fills", "Fills", [corrections, fillResult, fills]),
    panel("send-message", "Send a message", form(sendMessage, field("Session", session), message, sendButton, sendResult)),
    panel("rules", "Rules", form(saveRules, rules, el("button.primary", "Apply rules"), rulesResult)),
  );
  attempt(loadRules, () => {}, signal);
  poll(refresh, (error) => [orders, fills, messages].forEach((part) => patch(part, errorNotice(error))), 1000, signal);
}
