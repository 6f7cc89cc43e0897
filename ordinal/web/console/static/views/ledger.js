// Ledger: a page of accounts with their first balances, or all balances of one account.

import { attempt, get, poll } from "../api.js";
import { closeOut } from "../commands.js";
import { confirmCommand } from "../dialog.js";
import { el, patch } from "../dom.js";
import { grouped, listAmounts, toLabel } from "../format.js";
import { pagedList, pager } from "../list.js";
import { adminButton, followRole } from "../roles.js";
import {
  amount,
  errorNotice,
  notice,
  onAction,
  onSearch,
  panel,
  scroller,
  searchBox,
  settledOffer,
  table,
  viewLink,
} from "../widgets.js";

const EXPLANATION =
  "Totals include held amounts and collateral. Every trade is booked, even if it overdraws an account. " +
  "Accounts whose names start with @ belong to the venue.";
const OVERDRAWN_EXPLANATION = "They can neither trade nor take funds out until these amounts are paid.";
const REFRESH_MS = 2000;
const ACCOUNT_COLUMNS = [
  [
    "Account",
    ({ account, frozen, overdrawn }) => [
      linkAccount({ account }),
      frozen && el("span.down", " Frozen"),
      Object.keys(overdrawn).length > 0 && el("span.down", " Overdrawn"),
    ],
    "title",
  ],
  ["Balances", summarize, "text"],
];

const OVERDRAWN_COLUMNS = [
  ["Member", linkAccount, "title"],
  ["Beyond its credit line by", ({ overdrawn }) => listAmounts(overdrawn), "text"],
  ["Since transaction", ({ since }) => String(since), "number"],
  ["Action", ({ account }) => adminButton("closeOut", "Close out", account), "aside.number"],
];

export function showLedger(root, query, signal) {
  const account = query.get("account");
  const panels = account ? [showAccount(account, signal)] : [showOverdrawn(signal), showAccounts(signal)];
  root.append(...panels, el("p.hint", EXPLANATION));
}

function linkAccount({ account }) {
  return viewLink("ledger", { account }, el("b", account));
}

/** Return a panel that is shown only while members are overdrawn. */
function showOverdrawn(signal) {
  const [result, footer] = [scroller(), el("footer.pager")];
  const node = panel("list.overdrawn", "Overdrawn members", [result, footer]);
  node.hidden = true;

  async function refresh() {
    const { items, next } = await get("operator/overdrawn", {}, signal);
    node.hidden = !items.length;
    patch(result, items.length > 0 && table(OVERDRAWN_COLUMNS, items, "cards", (row) => row.account));
    patch(footer, OVERDRAWN_EXPLANATION, next !== null && " There are more; `ordinal ledger overdrawn --all` lists all.");
  }

  followRole(signal);
  const onDone = () => attempt(refresh, () => {}, signal);
  onAction(node, { closeOut: (name) => document.querySelector("dialog") ?? confirmCommand(closeOut(name), onDone) });
  poll(refresh, () => {}, REFRESH_MS, signal); // the list of balances reports the same error
  return node;
}

function showAccounts(signal) {
  const [result, footer] = [scroller(notice("Loading…")), el("footer.pager")];
  const [accounts, assets] = [searchBox("Search accounts"), searchBox("Search assets")];
  // The ledger pages by cursor. `cursors` has that of each page up to the current one.
  let wanted = { search: "", asset: "", cursors: [""] };
  let nextCursor = null;

  async function refresh() {
    const query = wanted;
    const { search, asset, cursors } = query;
    const settled = asset ? "all" : "none";
    const { items, next } = await get("operator/balances", { search, asset, settled, cursor: cursors.at(-1) }, signal);
    if (query !== wanted) return;
    nextCursor = next;
    patch(
      result,
      items.length ? table(ACCOUNT_COLUMNS, items, "cards") : notice(search ? "No matches" : "No accounts"),
    );
    patch(footer, (next !== null || cursors.length > 1) && pager(`Page ${cursors.length}`, cursors.length > 1, next));
  }

  function showError(error) {
    patch(result, error.status === 404 ? notice("This venue has no ledger", error.message) : errorNotice(error));
  }

  function move(change) {
    [wanted, nextCursor] = [{ ...wanted, ...change }, null];
    attempt(refresh, showError, signal);
  }

  onSearch(accounts, (search) => move({ search, cursors: [""] }));
  onSearch(assets, (asset) => move({ asset }));
  onAction(footer, {
    previous: () => wanted.cursors.length > 1 && move({ cursors: wanted.cursors.slice(0, -1) }),
    next: () => nextCursor && move({ cursors: [...wanted.cursors, nextCursor] }),
  });
  poll(refresh, showError, REFRESH_MS, signal);
  return panel("list.balances", "Balances", [result, footer], el("div.tools", accounts, assets));
}

function summarize({ account, balances, total }) {
  const shown = Object.entries(balances);
  if (!shown.length) return null;
  return el(
    "div.holdings",
    shown.map(([asset, balance]) => el("div", el("span.muted", asset), amount(balance.total))),
    shown.map(
      ([asset, { collateral }]) =>
        Number(collateral) > 0 && el("div.locked", `${grouped(collateral)} ${asset} of that is collateral`),
    ),
    total > shown.length && viewLink("ledger", { account }, `${grouped(total - shown.length)} more`),
  );
}

function showAccount(account, signal) {
  let settled = "recent";

  async function load(page) {
    const query = { account, ...page, settled: page.search ? "all" : settled };
    const { balances, total, omitted } = await get("operator/account", query, signal);
    const rows = Object.entries(balances);
    const amounts = Object.keys(rows[0]?.[1] ?? {}).map((name) => [
      toLabel(name),
      (row) => amount(row[1][name]),
      "number",
    ]);
    const columns = [["Asset", ([asset]) => el("b", asset), "title"], ...amounts];
    return { total, content: [table(columns, rows, "cards.even"), settledOffer(omitted)] };
  }

  function showSettled() {
    settled = "all";
    list.refresh();
  }

  const options = { name: "balances", title: `Balances of ${account}`, searchLabel: "Search assets", load };
  const extras = viewLink("ledger", {}, "All accounts");
  const list = pagedList({ ...options, extras, empty: notice("No balances"), intervalMs: REFRESH_MS }, signal);
  onAction(list.body, { showSettled });
  return list.node;
}
