// Operator: kill switches, and a tab each for instruments, members, trades, the ranking, news and past commands.

import { attempt, get, operatorToken, poll } from "../api.js";
import * as commands from "../commands.js";
import { instrumentStatus, moment } from "../contract.js";
import { confirmCommand } from "../dialog.js";
import { el, patch } from "../dom.js";
import { dateAndTime, grouped, toLabel } from "../format.js";
import { pagedList } from "../list.js";
import { adminButton, followRole, operatorButton, restrict } from "../roles.js";
import { symbolInput } from "../symbols.js";
import {
  actionButton,
  amount,
  errorNotice,
  field,
  form,
  notice,
  onAction,
  panel,
  profit,
  scroller,
  status,
  table,
  viewLink,
} from "../widgets.js";
import { newsList } from "./news.js";

const TABS = new Map([
  ["instruments", showInstruments],
  ["members", showMembers],
  ["trades", showTrades],
  ["ranking", showRanking],
  ["news", showSentNews],
  ["commands", showCommands],
]);

export function showOperator(root, query, signal) {
  if (!operatorToken.get()) return dispatchEvent(new CustomEvent("unauthorized"));
  const tab = TABS.has(query.get("tab")) ? query.get("tab") : "instruments";
  const links = [...TABS.keys()].map((name) =>
    el("a", { href: `#/operator?tab=${name}`, "aria-current": name === tab && "page" }, toLabel(name)),
  );
  restrict("market_operator", links.find((link) => link.hash.endsWith("=news")));
  followRole(signal);
  const { node, refresh, actions } = TABS.get(tab)(signal);
  root.append(showKillSwitches(signal), el("nav.tabs", { "aria-label": "Operator" }, links), node);
  onCommand(node, actions, refresh);
}

/** Confirm and run the command that `actions` describes for a button. */
function onCommand(parent, actions = {}, onDone = () => {}) {
  const confirm = (describe) => (subject) =>
    document.querySelector("dialog") ?? confirmCommand(describe(subject), onDone);
  onAction(parent, Object.fromEntries(Object.entries(actions).map(([name, describe]) => [name, confirm(describe)])));
}

function buttons(...children) {
  return el("div.steps", children);
}

function showKillSwitches(signal) {
  const [active, state] = [scroller(), el("span")];
  const killAll = operatorButton("kill", "Kill all trading");
  killAll.classList.add("danger");
  const node = panel("kill-switches", "Kill switches", active, el("div.tools", state, killAll));
  const columns = [
    ["Scope", ({ scope, name }) => status("error", el("b", `${toLabel(scope)} ${name}`)), "title"],
    ["By", (row) => row.who],
    ["Reason", (row) => row.why, "text"],
    ["Action", ({ scope, name }) => adminButton("lift", "Lift", `${scope} ${name}`.trim()), "aside.number"],
  ];

  async function refresh() {
    const { kill_switches: switches } = await get("operator/kill-switches", {}, signal);
    patch(state, switches.length ? status("error", `${switches.length} active`) : status("ok", "None active"));
    patch(active, switches.length > 0 && table(columns, switches, "cards", (row) => `${row.scope} ${row.name}`));
    active.hidden = !switches.length;
  }

  onCommand(node, { kill: () => commands.kill("venue"), lift: (subject) => commands.lift(...subject.split(" ")) });
  poll(refresh, () => patch(state, status("idle", "Unknown")), 1000, signal);
  return node;
}

function showInstruments(signal) {
  const rowButtons = ({ symbol, status: phase, cash_settled, announced_price, settling_role }) =>
    buttons(
      cash_settled && restrict(settling_role, actionButton("settle", announced_price == null ? "Settle" : "Replace result", symbol)),
      announced_price != null && operatorButton("withdraw", "Withdraw result", symbol),
      phase === "halted" ? operatorButton("resume", "Resume", symbol) : operatorButton("halt", "Halt", symbol),
      operatorButton("phase", "Set phase", symbol),
      cash_settled && adminButton("reword", "Reword", symbol),
    );
  const columns = [
    ["Symbol", ({ symbol }) => viewLink("market", { symbol }, el("b", symbol)), "title"],
    ["Status", instrumentStatus, "aside"],
    ["Name", (row) => row.name, "wraps.wide"],
    ["Next", describeNext, "wraps.wide"],
    ["Partition", (row) => row.partition, "minor"],
    ["Actions", rowButtons, "actions"],
  ];

  let shown = [];
  let venueDefaults;

  async function load(page) {
    const { instruments, total, defaults } = await get("operator/instruments", page, signal);
    [shown, venueDefaults] = [instruments, defaults];
    return { total, content: table(columns, instruments, "cards.even", (row) => row.symbol) };
  }

  const extras = [operatorButton("phase", "Set phase of all"), operatorButton("add", "Add instrument")];
  const options = { name: "listing", title: "Instruments", searchLabel: "Search instruments", intervalMs: 1000 };
  const { resume, setPhase: phase } = commands;
  const find = (symbol) => shown.find((row) => row.symbol === symbol);
  const halt = (symbol) => commands.halt(symbol, find(symbol).announced_price != null);
  const settle = (symbol) => commands.settle(find(symbol));
  const withdraw = (symbol) => commands.withdrawResult(find(symbol));
  const reword = (symbol) => commands.reword(find(symbol));
  const add = () => commands.addInstrument(shown, venueDefaults, (asset) => get("operator/unready", { asset }, signal));
  const actions = { halt, resume, settle, withdraw, phase, reword, add };
  return { ...pagedList({ ...options, extras, load }, signal), actions };
}

function describeNext({ announced_price, settles_at, closes_at }) {
  if (announced_price != null && settles_at == null) return `The payment at ${grouped(announced_price)} is held`;
  if (announced_price != null) return [`Pays ${grouped(announced_price)} on `, moment(settles_at)];
  return closes_at && [new Date(closes_at) > new Date() ? "Closes on " : "Closed on ", moment(closes_at)];
}

/** An operator needs the participant's own name too, because commands take that one. */
function nameMember(name, displayName) {
  return displayName ? el("span", el("b", el("bdi", displayName)), " ", el("span.muted", name)) : el("b", name);
}

function showMembers(signal) {
  const columns = [
    ["Member", (row) => nameMember(row.name, row.display_name), "title"],
    ["Credit check", (row) => (row.credit_check ? "On" : "Off")],
    ["Leaderboard", (row) => (row.leaderboard ? "Public" : "Hidden")],
    [
      "Details",
      ({ name }) =>
        buttons(viewLink("sessions", { search: name }, "Sessions"), viewLink("ledger", { account: name }, "Balances")),
      "aside",
    ],
    [
      "Actions",
      ({ name }) => buttons(adminButton("access", "New access", name), operatorButton("kill", "Kill", name)),
      "actions",
    ],
  ];

  async function load(page) {
    const { participants, total } = await get("admin/participants", page, signal);
    return { total, content: table(columns, participants, "cards.even", (row) => row.name) };
  }

  const options = { name: "members", title: "Members", searchLabel: "Search members", load };
  return {
    ...pagedList({ ...options, extras: adminButton("add", "Add member") }, signal),
    actions: {
      add: commands.addMember,
      access: commands.giveAccess,
      kill: (name) => commands.kill("participant", name),
    },
  };
}

/** The list is not polled, so that a row stays under the pointer. */
function showTrades(signal) {
  const result = scroller(notice("Choose an instrument"));
  const refresh = () => symbol.value && attempt(load, (error) => patch(result, errorNotice(error)), signal);
  const [symbol, symbols] = symbolInput("", refresh, signal);
  const columns = [
    ["Trade ID", (trade) => el("b", trade.id), "title"],
    ["Time (UTC)", (trade) => dateAndTime(trade.time, 3), "muted.wide"],
    ["Quantity", (trade) => grouped(trade.quantity), "number"],
    ["Price", (trade) => grouped(trade.price), "number"],
    ["Taker", (trade) => toLabel(trade.aggressor ?? "auction")],
    ["Action", (trade) => adminButton("bust", "Bust", trade.id), "aside.number"],
  ];
  let shown = { trades: [] };

  async function load() {
    const answer = await get("trades", { symbol: symbol.value.trim() }, signal);
    if (answer.symbol !== symbol.value.trim()) return; // the user has moved on
    shown = answer;
    const rows = shown.trades.toReversed();
    const rest = shown.has_more && notice("Older trades are not shown", "ordinal export --all writes them all.");
    patch(result, rows.length ? table(columns, rows, "cards", (trade) => trade.id) : notice("No trades"), rest);
  }

  function bust(id) {
    const trade = shown.trades.find((each) => each.id === id);
    return commands.bust(id, trade && `${grouped(trade.quantity)} ${shown.symbol} at ${grouped(trade.price)}`);
  }

  const choice = form(refresh, field("Symbol", symbol), symbols, el("button.primary", "Show"));
  const node = panel("list.past-trades", "Latest trades", [choice, result], adminButton("bust", "Bust by ID"));
  // Market data follows the matcher by a moment.
  return { node, refresh: () => setTimeout(refresh, 500), actions: { bust } };
}

function showRanking(signal) {
  const state = el("span");

  async function load(page) {
    const [{ members, total, currency }, published] = await Promise.all([
      get("operator/ranking", page, signal),
      get("leaderboard", { limit: 1 }, signal),
    ]);
    patch(state, published.total ? status("ok", `${grouped(published.total)} public`) : status("idle", "Not public"));
    const columns = [
      [
        "Member",
        ({ rank, participant: account, display_name }) => [
          el("span.rank", rank),
          viewLink("ledger", { account }, nameMember(account, display_name)),
        ],
        "title",
      ],
      [`PnL (${currency})`, (row) => profit(row.pnl), "aside.number"],
      ["Equity", (row) => amount(row.equity), "number"],
      ["Net deposits", (row) => amount(row.net_deposits), "number"],
      ["Positions without a price", (row) => row.unpriced || null, "number"],
    ];
    return { total, content: table(columns, members, "cards.even") };
  }

  const extras = [state, adminButton("publish", "Publish"), adminButton("hide", "Hide")];
  const options = { name: "ranking", title: "Members by PnL", searchLabel: "Search members", intervalMs: 2000 };
  return {
    ...pagedList({ ...options, extras, empty: notice("No members"), load }, signal),
    actions: { publish: () => commands.publishLeaderboard(true), hide: () => commands.publishLeaderboard(false) },
  };
}

function showSentNews(signal) {
  const result = scroller(notice("Reading the log…"));
  const describe = ({ who, participants }) => el("span", `${who} to ${participants?.join(", ") ?? "all"}`);
  const load = async () => patch(result, newsList((await get("admin/news", {}, signal)).news, describe));
  const refresh = () => attempt(load, (error) => patch(result, errorNotice(error)), signal);
  refresh();
  const node = panel("sent-news", "Latest news", result, operatorButton("send", "Send news"));
  return { node, refresh, actions: { send: commands.publishNews } };
}

function showCommands(signal) {
  const result = scroller(notice("Reading the log…"));
  const describe = ({ details }) =>
    Object.entries(details)
      .filter(([, value]) => value !== null && value.length !== 0)
      .map(([name, value]) =>
        el(
          "span",
          el("span.muted", `${toLabel(name)} `),
          typeof value === "object" ? JSON.stringify(value) : String(value),
        ),
      );
  const columns = [
    ["Command", (row) => el("b", toLabel(row.kind)), "title"],
    ["Time (UTC)", (row) => dateAndTime(row.time), "aside.muted"],
    ["Outcome", (row) => [toLabel(row.outcome), row.reject_reason].filter(Boolean).join(": "), "wraps"],
    ["By", (row) => row.who],
    ["Reason", (row) => row.why || null, "wraps"],
    ["Details", (row) => el("div.pairs", describe(row)), "text"],
  ];

  async function load() {
    const { commands: past, has_more: hasMore } = await get("admin/commands", {}, signal);
    const rest = hasMore && notice("Older commands are not shown", "ordinal admin commands --limit 10000 lists more.");
    patch(result, past.length ? table(columns, past, "cards") : notice("No commands"), rest);
  }

  attempt(load, (error) => patch(result, errorNotice(error)), signal);
  return { node: panel("past-commands", "Latest commands", result) };
}
