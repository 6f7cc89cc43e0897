// Trace: every record that one order caused. Without an OrderID, the latest orders to choose from.

import { attempt, get } from "../api.js";
import { el, patch } from "../dom.js";
import { grouped, timeOfDay, toLabel } from "../format.js";
import { errorNotice, field, form, notice, panel, scroller, table } from "../widgets.js";

const ORDER_COLUMNS = [
  ["OrderID", ({ order_id }) => el("a", { href: traceLink(order_id) }, order_id), "title"],
  ["Time (UTC)", (order) => timeOfDay(order.time, 6), "aside.muted"],
  ["Session", (order) => order.session],
  ["ClOrdID", (order) => order.cl_ord_id, "wraps"],
  ["Symbol", (order) => order.symbol],
  ["Side", ({ side }) => el(side === "buy" ? "span.up" : "span.down", toLabel(side))],
  ["Quantity", (order) => grouped(order.quantity), "number"],
  ["Price", (order) => grouped(order.price) ?? "Market", "number"],
  ["Type", (order) => order.terms, "aside.wraps"],
];

export function showTrace(root, query, signal) {
  const orderId = query.get("order_id");
  const input = el("input", {
    value: orderId,
    placeholder: "sym-1-1234",
    required: "",
    spellcheck: "false",
    autocapitalize: "off",
  });
  const result = scroller(notice("Reading the log…"));
  const load = () => attempt(orderId ? loadTrace : loadOrders, (error) => patch(result, errorNotice(error)), signal);
  const submit = () => (input.value.trim() === orderId ? load() : (location.hash = traceLink(input.value.trim())));
  root.append(
    el(
      "section.panel.query",
      form(
        submit,
        field("OrderID (37)", input),
        el("button.primary", "Trace"),
        el("p.hint", "Shows every record that the order caused, from its request to the ledger."),
      ),
    ),
    panel(
      "result",
      orderId ? `Order ${orderId}` : "Latest orders",
      result,
      orderId && el("a", { href: "#/trace" }, "Latest orders"),
    ),
  );

  async function loadOrders() {
    const { orders } = await get("operator/orders", {}, signal);
    patch(
      result,
      orders.length
        ? table(ORDER_COLUMNS, orders, "cards")
        : notice("No recent orders", "Send an order, or enter the OrderID of an older one."),
    );
  }

  async function loadTrace() {
    const { records, omitted } = await get("operator/trace", { order_id: orderId }, signal);
    const rest =
      omitted > 0 && notice(`${grouped(omitted)} later records are omitted`, "ordinal trace prints them all.");
    patch(result, table(recordColumns(records[0]), records, "cards"), rest);
  }

  load();
}

function traceLink(orderId) {
  return `#/trace?${new URLSearchParams({ order_id: orderId })}`;
}

function recordColumns(first) {
  const microseconds = ({ time }) => Date.parse(`${time.slice(0, 19)}Z`) * 1000 + Number(time.slice(20, 26));
  const elapsed = (record) => `+${grouped(((microseconds(record) - microseconds(first)) / 1000).toFixed(3))} ms`;
  return [
    ["Record", (record) => el("b", toLabel(record.kind)), "title"],
    ["Elapsed", elapsed, "number.aside"],
    ["Time (UTC)", (record) => timeOfDay(record.time, 6), "muted.minor"],
    ["Partition", (record) => record.partition],
    ["Position", (record) => positionLink(record, first), "number"],
    ["Stream", (record) => record.stream, "muted"],
    ["Details", details, "text"],
  ];
}

/** Link a record of the symbol partition to the book just after it. */
function positionLink({ partition, position }, first) {
  const { symbol } = first.details;
  if (partition !== first.partition || !symbol) return position;
  const href = `#/history?${new URLSearchParams({ symbol, position: position + 1 })}`;
  return el("a", { href, title: "Show the book after this record" }, position);
}

function details({ details, exec_id, session, msg_seq_num }) {
  const pairs = Object.entries({ ...details, exec_id, session, msg_seq_num }).filter(([, value]) => value !== null);
  return el(
    "div.pairs",
    pairs.map(([name, value]) => el("span", el("span.muted", `${name} `), value)),
  );
}
