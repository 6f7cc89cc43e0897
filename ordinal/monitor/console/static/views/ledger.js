// Ledger: the balances of a page of accounts.

import { get, poll } from "../api.js";
import { el, patch } from "../dom.js";
import { grouped } from "../format.js";
import { errorNotice, notice, panel, scroller, table } from "../widgets.js";

const EXPLANATION =
  "Totals include held amounts. Every settled trade is booked, even if it overdraws an account. " +
  "Accounts whose names start with @ belong to the venue.";

export function showLedger(root, query, signal) {
  const cursor = query.get("cursor") ?? "";
  const [result, pages] = [scroller(notice("Loading…")), el("span.pages")];
  root.append(panel("balances", "Balances", result, pages), el("p.hint", EXPLANATION));

  async function refresh() {
    const { items, next } = await get("operator/balances", { cursor }, signal);
    patch(result, items.length ? balanceTable(items) : notice("No accounts"));
    patch(
      pages,
      cursor !== "" && el("a", { href: "#/ledger" }, "First page"),
      next && el("a", { href: `#/ledger?${new URLSearchParams({ cursor: next })}` }, "Next page"),
    );
  }

  function showError(error) {
    patch(result, error.status === 404 ? notice("This venue has no ledger", error.message) : errorNotice(error));
  }

  poll(refresh, showError, 2000, signal);
}

function balanceTable(accounts) {
  const assets = [...new Set(accounts.flatMap(({ balances }) => Object.keys(balances)))].sort();
  const columns = assets.map((asset) => [
    asset,
    ({ balances }) => (Object.hasOwn(balances, asset) ? amount(balances[asset]) : null),
    "number",
  ]);
  return table([["Account", ({ account }) => el("b", account), "title"], ...columns], accounts, "cards.even");
}

function amount({ total, held }) {
  return [
    el(total.startsWith("-") ? "span.down" : "span", grouped(total).replace("-", "−")),
    Number(held) !== 0 && el("small.muted", `${grouped(held)} held`),
  ];
}
