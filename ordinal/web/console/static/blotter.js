// The blotter: a member's open orders with cancel and amend, its fills, and its positions.

import { ApiError, memberToken, randomId, send, sendUntilAnswered } from "./api.js";
import { closeButton, openDialog } from "./dialog.js";
import { el, patch } from "./dom.js";
import { grouped, listAmounts, subtract, timeOfDay, toLabel } from "./format.js";
import { describeInstructions } from "./instructions.js";
import { KEPT_FILLS } from "./member.js";
import { announceFill } from "./notices.js";
import { openSignIn } from "./sign-in.js";
import { Statement } from "./statement.js";
import { decimalInput, describeOrder, describeReject, formatAverage } from "./ticket.js";
import {
  actionButton,
  amount,
  field,
  form,
  notice,
  onAction,
  profit,
  scroller,
  searchBox,
  settledOffer,
  sideText,
  status,
  table,
  viewLink,
} from "./widgets.js";

const SHOWN_ROWS = 100;
const OLDER = {
  fills: "Older fills may be missing",
  settlements: "Older settlements may be missing",
};
const SYMBOL_COLUMN = ["Symbol", ({ symbol }) => viewLink("market", { symbol }, el("b", symbol)), "title"];
const TIME_COLUMN = ["Time", (row) => el("time", { title: row.time }, timeOfDay(row.time)), "aside.muted"];
const ORDER_COLUMNS = [
  SYMBOL_COLUMN,
  ["Side", (order) => sideText(order.side)],
  ["Quantity", (order) => grouped(order.quantity), "number"],
  ["Price", (order) => grouped(order.price) ?? "Market", "number"],
  ["Filled", (order) => grouped(order.filled_quantity), "number"],
  ["Type", describeType],
  ["Client order ID", (order) => el("span", { title: order.order_id }, order.client_order_id), "muted.clipped.minor"],
  TIME_COLUMN,
];
const FILL_COLUMNS = [
  SYMBOL_COLUMN,
  ["Side", (fill) => sideText(fill.side)],
  ["Quantity", (fill) => strikeIfBusted(fill, fill.quantity), "number"],
  ["Price", (fill) => strikeIfBusted(fill, fill.price), "number"],
  ["Fee", (fill) => fill.fee && `${grouped(fill.fee).replace("-", "−")} ${fill.fee_asset}`, "number"],
  ["Liquidity", (fill) => ({ bust: "Busted", correction: "Corrected" })[fill.kind] ?? toLabel(fill.liquidity)],
  ["Trade ID", (fill) => fill.trade_id, "muted.minor"],
  TIME_COLUMN,
];
const COLLATERAL_COLUMNS = [
  ["Collateral", (row) => (Number(row.collateral) ? amount(row.collateral) : null), "number"],
  ["Available", (row) => (Number(row.collateral) ? amount(row.available) : null), "number"],
];
const SETTLEMENT_COLUMNS = [
  SYMBOL_COLUMN,
  ["Position", (row) => profit(row.position), "number"],
  ["Settlement price", (row) => grouped(row.price), "number"],
  ["Payment", (row) => [profit(row.payment), ` ${row.asset}`], "aside.number"],
];
let tab = "orders"; // kept when the user leaves the view

/** Return the panel. `report` shows the outcome of a request beside the ticket. */
export function showBlotter(member, report, signal) {
  const [tabs, tools, body] = [el("div", { role: "group", "aria-label": "Show" }), el("div.tools"), scroller()];
  const filter = searchBox("Filter by symbol");
  const node = el("section.panel.blotter", { "aria-label": "Blotter" }, el("header", tabs, tools, filter), body);
  const statement = new Statement(signal);
  node.append(statement.node);

  function render() {
    const titles = {
      orders: `Orders${member.orders.size ? ` (${grouped(member.orders.size)})` : ""}`,
      fills: "Fills",
      positions: "Positions",
      ...((member.settlements.length > 0 || tab === "settlements") && { settlements: "Settlements" }),
      statement: "Statement",
    };
    const tabButton = ([value, title]) =>
      el("button.tab", { "data-action": "tab", value, "aria-pressed": String(value === tab) }, title);
    const { pnl, currency, overdrawn } = member.valuation ?? {};
    patch(tabs, Object.entries(titles).map(tabButton));
    patch(
      tools,
      member.participant && !member.isLive && status("error", "Reconnecting"),
      overdrawn && status("error", `Blocked: overdrawn by ${listAmounts(overdrawn)}`),
      pnl && el("span.pnl", el("span.muted", "PnL "), profit(pnl), ` ${currency}`),
      member.mayTrade && member.orders.size > 0 && actionButton("cancelAll", "Cancel all"),
    );
    const hasStatement = tab === "statement" && Boolean(member.participant);
    statement.setShown(hasStatement);
    [body.hidden, filter.hidden] = [hasStatement, hasStatement || !member.participant];
    if (!body.hidden) {
      patch(body, member.participant ? listRows(member, filter.value.trim().toLowerCase()) : invite(member));
    }
    body.classList.toggle("outdated", Boolean(member.participant) && !member.isLive);
  }

  async function cancel(sendCancel, path, describe) {
    try {
      report(describe(await sendCancel("DELETE", path)));
    } catch (error) {
      report(describeReject(error, "Cancel"));
    }
  }

  onAction(node, {
    tab(name) {
      tab = name;
      render();
    },
    signIn: openSignIn,
    showSettled: () => member.showSettled(),
    amend: (id) => member.orders.has(id) && openAmendment(member.orders.get(id), report),
    cancel: (id) =>
      cancel(sendUntilAnswered, `orders/${id}`, (order) => [el("b", "Canceled: "), describeOrder(order)]),
    // A repeated request could cancel an order that was entered in between.
    cancelAll: () =>
      confirmCancelAll(member, () => cancel(send, "orders", ({ canceled }) => `Orders canceled: ${canceled}`)),
  });
  filter.addEventListener("input", render);
  member.addEventListener("change", render);
  member.addEventListener("fill", ({ detail }) => announceFill(detail));
  member.addEventListener("settlement", ({ detail }) => report(describeSettlement(detail)));
  render();
  return node;
}

function describeSettlement({ symbol, position, price, payment, asset }) {
  const closed = [`${symbol} at ${grouped(price)}. Position `, profit(position)];
  return [el("b", "Settled: "), closed, ", payment ", profit(payment), ` ${asset}.`];
}

function invite(member) {
  if (memberToken.get()) return notice("Loading…");
  const node = notice(
    member.problem ? "Sign-in failed" : "Not signed in",
    member.problem ?? "Your orders, fills and positions appear here.",
  );
  node.append(el("div.steps", actionButton("signIn", "Enter a token")));
  return node;
}

function listRows({ orders, fills, settlements, valuation, mayTrade, mayHaveOlderFills }, filter) {
  if (tab === "positions" && !valuation?.positions)
    return notice(valuation ? "No positions available" : "Loading…", valuation?.message);
  const buttons = ({ order_id }) =>
    el("div.steps", actionButton("amend", "Amend", order_id), actionButton("cancel", "Cancel", order_id));
  const [columns, all] = {
    orders: () => [
      mayTrade ? [...ORDER_COLUMNS, ["Actions", buttons, "actions"]] : ORDER_COLUMNS,
      [...orders.values()].reverse(),
    ],
    fills: () => [FILL_COLUMNS, applyAmendments(fills)],
    positions: () => [positionColumns(valuation), [...valuation.positions, ...(valuation.closed_positions ?? [])]],
    settlements: () => [SETTLEMENT_COLUMNS, settlements],
  }[tab]();
  const rows = all.filter((row) => (row.symbol ?? row.asset).toLowerCase().includes(filter));
  const isPartial = tab in OLDER && (mayHaveOlderFills || fills.length >= KEPT_FILLS);
  const older =
    tab === "positions"
      ? settledOffer(valuation.omitted)
      : isPartial && notice(OLDER[tab], "The member API lists all that the venue still has.");
  if (isPartial && !all.length) return [notice(`No recent ${tab}`), older];
  if (!rows.length) return [notice(all.length ? "No matches" : `No ${tab === "orders" ? "open orders" : tab}`), older];
  const rest =
    rows.length > SHOWN_ROWS && notice(`${grouped(rows.length - SHOWN_ROWS)} more`, "Filter by symbol to see them.");
  const keyOf = (row) => tab === "orders" && row.order_id;
  return [table(columns, rows.slice(0, SHOWN_ROWS), "cards", keyOf), rest, older];
}

function positionColumns({ currency, positions }) {
  return [
    ["Asset", (row) => el("b", row.asset), "title"],
    ["Net traded", (row) => profit(subtract(row.quantity, row.net_deposits)), "number"],
    ["Balance", (row) => amount(row.quantity), "aside.number"],
    ...(positions.some((row) => Number(row.collateral)) ? COLLATERAL_COLUMNS : []),
    ["Average price", (row) => describeAverage(row, currency), "number"],
    ["Mark", (row) => grouped(row.price), "number"],
    [`Value (${currency})`, (row) => amount(row.value), "number"],
    ["Unrealized", (row) => profit(row.unrealized_pnl), "number"],
    ["PnL", (row) => profit(row.pnl), "number"],
  ];
}

function describeAverage({ average_price: average, quote, price }, currency) {
  if (average == null) return null;
  return quote === currency ? formatAverage(average, price) : `${grouped(average)} ${quote}`;
}

/** Return one row per fill, with its latest correction. A busted one keeps its quantity, to be struck out. */
function applyAmendments(entries) {
  const fills = new Map();
  for (const entry of entries.toReversed()) {
    const key = `${entry.trade_id} ${entry.order_id}`;
    const { quantity, price, time } = { ...entry, ...fills.get(key) };
    fills.set(key, { ...entry, time, ...(entry.kind === "bust" && { quantity, price }) });
  }
  return [...fills.values()].reverse();
}

function strikeIfBusted(fill, text) {
  return fill.kind === "bust" ? el("s", grouped(text)) : grouped(text);
}

function describeType(order) {
  const { type, time_in_force: time, stop_price, status: state } = order;
  const terms = [toLabel(type), time.length === 3 && time !== "day" ? time.toUpperCase() : time.replaceAll("_", " ")];
  return [...terms, stop_price && `stop ${stop_price}`, ...describeInstructions(order), state === "pending_new" && "pending"]
    .filter(Boolean)
    .join(", ");
}

function confirmCancelAll({ participant }, cancel) {
  const submit = () => {
    if (dialog.open) cancel();
    dialog.close();
  };
  const effect = el("p", `This cancels every open order of ${participant}, including those of its FIX sessions.`);
  const dialog = openDialog(
    "Cancel all orders",
    form(submit, effect, el("div.buttons", closeButton("Keep them"), el("button.primary.danger", "Cancel all"))),
  );
}

function openAmendment(order, report) {
  const names = { quantity: "Total quantity", price: "Price", stop_price: "Stop price" };
  const inputs = Object.keys(names)
    .filter((name) => order[name] !== null)
    .map((name) => decimalInput(name, order[name]));
  const fields = el(
    "fieldset",
    inputs.map((input) => field(names[input.name], input)),
  );
  const [button, problem] = [el("button.primary", "Amend"), el("p", { role: "alert" })];
  const hint = el(
    "p.hint",
    "The total includes what is filled. A new price or a higher quantity loses time priority. " +
      "If the venue refuses a lower bid or a higher offer, it can cancel the order.",
  );
  const dialog = openDialog(
    `Amend: ${describeOrder(order)}`,
    form(submit, fields, hint, problem, el("div.buttons", closeButton("Close"), button)),
  );
  let request = null; // kept until its outcome is known

  async function submit() {
    if (button.ariaDisabled === "true") return;
    // Only changes are sent, so that another session's change of the other value stays.
    const changes = inputs
      .filter((input) => input.value !== order[input.name])
      .map((input) => [input.name, input.value]);
    if (!changes.length) return dialog.close();
    const isRetry = request !== null;
    request ??= JSON.stringify({ client_order_id: `web-${randomId()}`, ...Object.fromEntries(changes) });
    [button.ariaDisabled, fields.disabled] = ["true", true];
    try {
      const amended = await sendUntilAnswered("PATCH", `orders/${order.order_id}`, request);
      report([el("b", "Amended: "), describeOrder(amended)]);
      dialog.close();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const isFinal = isRetry ? error.isFinalForRetry : error.isFinal;
      if (isFinal) [request, fields.disabled] = [null, false];
      patch(problem, describeReject(error, "Amendment", isFinal));
      report(describeReject(error, "Amendment", isFinal));
      order = error.outcome?.order ?? order; // a refused amendment can reduce or cancel it
      if (Number(order.open_quantity)) button.ariaDisabled = "false";
      else fields.disabled = true;
    }
  }
}
