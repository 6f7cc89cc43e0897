// Trace: every record that one order caused. Without an ID, the latest orders to choose from.

import { attempt, get } from "../api.js";
import { el, patch } from "../dom.js";
import { dateAndTime, grouped, timeOfDay, toLabel } from "../format.js";
import { errorNotice, field, form, notice, panel, scroller, sideText, table, textInput, viewLink } from "../widgets.js";

const ORDER_ID_COLUMN = ["OrderID", ({ order_id }) => viewLink("trace", { order_id }, order_id), "title"];
const ORDER_COLUMNS = [
  ORDER_ID_COLUMN,
  ["Time (UTC)", (order) => timeOfDay(order.time, 3), "aside.muted"],
  ["Session", (order) => order.session],
  ["ClOrdID", (order) => order.cl_ord_id, "wraps"],
  ["Symbol", (order) => order.symbol],
  ["Side", (order) => sideText(order.side)],
  ["Quantity", (order) => grouped(order.quantity), "number"],
  ["Price", (order) => grouped(order.price) ?? "Market", "number"],
  ["Type", (order) => toLabel(order.terms), "wraps.wide"],
];
const MATCH_COLUMNS = [
  ORDER_ID_COLUMN,
  ["Time (UTC)", (match) => dateAndTime(match.time), "aside.muted"],
  ["Session", (match) => match.session],
];
// Other fields are named by `toLabel`.
const FIELD_NAMES = {
  cl_ord_id: "ClOrdID",
  exec_id: "ExecID",
  trade_id: "Trade ID",
  msg_seq_num: "MsgSeqNum",
  id: "Transaction",
  last_qty: "Fill quantity",
  last_px: "Fill price",
  cum_qty: "Filled",
  leaves_qty: "Open",
  min_qty: "Minimum quantity",
  max_floor: "Displayed quantity",
  ord_status: "Status",
  who: "By",
  why: "Reason",
  sent: "Sent as",
};
const CODED_FIELDS = ["kind", "side", "order_type", "time_in_force", "liquidity", "status", "ord_status", "reason"];

export function showTrace(root, query, signal) {
  const key = query.get("order_id") ? "order_id" : "search";
  const wanted = query.get(key);
  const input = textInput({ value: wanted, required: "", maxlength: 256 });
  const until = query.get("until") ?? "";
  const untilInput = textInput({ value: until, placeholder: "YYYY-MM-DD", maxlength: 64 });
  const result = scroller(notice("Reading the log…"));
  const matches = el("div", { hidden: "" });
  const title = wanted ? `Order ${wanted}` : "Latest orders";
  const records = panel("records", title, result, wanted && el("a", { href: "#/trace" }, "Latest orders"));
  const load = () => attempt(wanted ? loadTrace : loadOrders, (error) => patch(result, errorNotice(error)), signal);
  const hint = el("p.hint", "Shows every record that the order caused, from its request to the ledger.");
  const fields = [field("OrderID, ClOrdID or ExecID", input), field("Until (UTC, optional)", untilInput)];
  const search = form(submit, ...fields, el("button.primary", "Trace"), hint);
  root.append(el("section.panel.query", search), records, matches);

  function submit() {
    const [id, time] = [input.value.trim(), untilInput.value.trim()];
    if (id === wanted && time === until) load();
    else location.hash = `#/trace?${new URLSearchParams({ search: id, ...(time && { until: time }) })}`;
  }

  async function loadOrders() {
    const { orders } = await get("operator/orders", {}, signal);
    patch(
      result,
      orders.length
        ? table(ORDER_COLUMNS, orders, "cards")
        : notice("No recent orders", "Send an order, or enter the ID of an older one."),
    );
  }

  async function loadTrace() {
    const trace = await get("operator/trace", { [key]: wanted, ...(until && { until }) }, signal);
    const [first] = trace.records;
    const rest =
      trace.omitted > 0 &&
      notice(`${grouped(trace.omitted)} later records are omitted`, "ordinal trace prints them all.");
    const notes = trace.notes.map((note) => notice("Not everything is shown", note));
    const hasOthers = trace.matches.length > 1;
    const remark = hasOthers ? `, the latest of several with the ID ${wanted}` : "";
    patch(records.querySelector("h2"), `Order ${trace.order_id} of ${first.time.slice(0, 10)}${remark}`);
    patch(result, table(recordColumns(first), trace.records, "cards"), rest, notes);
    patch(matches, panel("matches", "Orders with this ID", scroller(table(MATCH_COLUMNS, trace.matches, "cards"))));
    matches.hidden = !hasOthers;
  }

  load();
}

function recordColumns(first) {
  const microseconds = ({ time }) => Date.parse(`${time.slice(0, 19)}Z`) * 1000 + Number(time.slice(20, 26));
  const elapsed = (record) => `+${grouped(((microseconds(record) - microseconds(first)) / 1000).toFixed(3))} ms`;
  return [
    ["Record", (record) => el("b", toLabel(record.kind)), "title"],
    ["Elapsed", elapsed, "number.aside"],
    ["Time (UTC)", (record) => timeOfDay(record.time, 3), "muted"],
    ["Partition", (record) => record.partition],
    ["Position", (record) => positionLink(record, first), "number"],
    ["Stream", (record) => record.stream, "muted.minor"],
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
    pairs.map(([name, value]) => {
      const text = CODED_FIELDS.includes(name) ? toLabel(value.toLowerCase()) : value;
      return el("span", el("span.muted", `${FIELD_NAMES[name] ?? toLabel(name)} `), text);
    }),
  );
}
