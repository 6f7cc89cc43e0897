// Leaderboard: the members that the operator has made public, by PnL.

import { get } from "../api.js";
import { el } from "../dom.js";
import { pagedList } from "../list.js";
import { notice, profit, table } from "../widgets.js";

export function showLeaderboard(root, _query, signal) {
  async function load(page) {
    const { members, total, currency } = await get("leaderboard", page, signal);
    const columns = [
      ["Rank", (member) => member.rank, "rank"],
      ["Member", (member) => el("b", el("bdi", member.display_name ?? member.participant)), "wraps"],
      [`PnL (${currency})`, (member) => profit(member.pnl), "number"],
    ];
    return { total, content: table(columns, members, "ruled") };
  }

  const empty = notice("The leaderboard is not public", "The operator can publish it under Operator, Ranking.");
  const options = { name: "ranking", title: "Leaderboard", searchLabel: "Search members", intervalMs: 2000 };
  root.append(pagedList({ ...options, empty, load }, signal).node);
}
