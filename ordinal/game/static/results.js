// The results on the teacher's screen: the charts of the settled rounds, the players' table, and the CSV file.

import { attempt, download, get } from "../api.js";
import { el, patch } from "../dom.js";
import { grouped } from "../format.js";
import { announce } from "../notices.js";
import { notice, onAction, panel, profit, scroller, table } from "../widgets.js";
import { countOf, isOver, listNames, minutesAndSeconds, playerName, sentence } from "./parts.js";
import { PriceChart } from "./price-chart.js";
import { tradesButton } from "./trades.js";

const FLAG_ADVICE = "These gains may be gifts, and one address may be one person. That is a reason to ask, and no proof.";

const isFlagged = ({ flags, same_address }) => flags.length > 0 || same_address.length > 0;

export class ResultsView {
  node = el("div.results");
  /** The TeacherState of the latest `show`. */
  #state = null;
  /** The game and round that the teacher has chosen, or null for the latest. */
  #chosen = { game: null, round: null };
  #results = null;
  #requested = null;
  #charts = new AbortController();

  constructor(signal) {
    this.signal = signal;
    signal.addEventListener("abort", () => this.#charts.abort());
    onAction(this.node, {
      game: (number) => {
        this.#chosen = { game: Number(number), round: null };
        this.show(this.#state);
      },
      round: (number) => {
        this.#chosen.round = Number(number);
        this.#render();
      },
      download: () => {
        const { game, title } = this.#results;
        const save = () => download("game/results.csv", { game }, `${title} - game ${game}.csv`);
        attempt(save, (error) => announce(sentence(error), "error"), signal);
      },
    });
  }

  /** Load the results if they may have changed: by a settled round, a new name, or a bust after the settlement. */
  show(state) {
    const { game, players } = state;
    if (game.game !== this.#state?.game.game || game.round !== this.#state.game.round)
      this.#chosen = { game: null, round: null };
    this.#state = state;
    const number = this.#chosen.game ?? game.game;
    const names = players.map(({ name, pnl }) => [name, isOver(game) && pnl].join()).sort();
    const key = JSON.stringify([number, game.game, game.round, game.phase, names]);
    if (key === this.#requested) return;
    this.#requested = key;
    const load = async () => {
      const results = await get("game/results", { game: number }, this.signal);
      if (key !== this.#requested) return;
      this.#results = results;
      this.#render();
    };
    const onError = (error) => {
      this.#requested = null; // the next `show`, within a second, tries again
      patch(this.node, notice("The results are not available", sentence(error)));
    };
    attempt(load, onError, this.signal);
  }

  #render() {
    const { game, rounds, players, currency } = this.#results;
    const games = Array.from({ length: this.#state.game.game }, (_, index) => index + 1);
    const gameChoice = games.length > 1 && choices("game", "Game", games, game);
    this.#charts.abort();
    this.#charts = new AbortController();
    if (!rounds.length)
      return patch(this.node, gameChoice, notice("No results yet", "They appear when a round is over."));
    const round = rounds.find((it) => it.round === this.#chosen.round) ?? rounds.at(-1);
    const roundChoice = choices(
      "round",
      "Round",
      rounds.map((it) => it.round),
      round.round,
    );
    const save = el("button.primary", { "data-action": "download" }, "Download CSV");
    const hasTrades = game === this.#state.game.game; // those of an earlier game are not kept
    const standings = [listFlags(players, hasTrades), scroller(resultTable(players, rounds, hasTrades))];
    const focused = this.node.querySelector("[data-action]:focus");
    patch(this.node);
    patch(
      this.node,
      gameChoice,
      panel("round-chart", "Price against true value", this.#describeRound(round), roundChoice),
      panel("standings", `PnL in ${currency}`, standings, save),
    );
    if (focused)
      this.node.querySelector(`[data-action="${focused.dataset.action}"][value="${focused.value}"]`)?.focus();
  }

  #describeRound({ elapsed_ms, contracts, news }) {
    const marks = news.map((item, index) => ({ at: item.elapsed_ms / 1000, label: String(index + 1) }));
    const figure = ({ name, max_price, result, prices }) => {
      const chart = new PriceChart(this.#charts.signal, { hasTimeAxis: true });
      const points = prices.map((it) => [it.elapsed_ms / 1000, Number(it.price)]);
      const to = Math.max(1, elapsed_ms / 1000, ...marks.map(({ at }) => at));
      chart.show({ prices: points, marks, from: 0, to, maxPrice: Number(max_price), result });
      const last = prices.length > 0 && [", and last traded at ", el("b", grouped(prices.at(-1).price))];
      return el(
        "figure",
        el("figcaption", el("bdi", name), " was worth ", el("b", grouped(result)), last, "."),
        el("div.chart-room", chart.node),
      );
    };
    const entry = ({ elapsed_ms: at, headline, private: isPrivate }, index) =>
      el(
        "li",
        el("span.news-number", index + 1),
        el("span.muted", minutesAndSeconds(Math.round(at / 1000))),
        el("span", isPrivate && el("span.muted", "Private: "), el("bdi", headline)),
      );
    return [contracts.map(figure), el("ol.news-key", { "aria-label": "News" }, news.map(entry))];
  }
}

function choices(action, noun, numbers, chosen) {
  const button = (value) =>
    el("button", { "data-action": action, value, "aria-pressed": String(value === chosen) }, `${noun} ${value}`);
  return el("div.choices", { role: "group", "aria-label": noun }, numbers.map(button));
}

function nameOf(player, hasTrades) {
  return hasTrades ? tradesButton(player) : playerName(player.name);
}

function listFlags(players, hasTrades) {
  const flagged = players.filter(isFlagged);
  if (!flagged.length) return null;
  const describe = ({ round, counterparties, amount }) => [
    ` ${round === null ? "Over the game" : `In round ${round}`}, gained ${grouped(amount)} from `,
    counterparties.map((name, index) => [index > 0 && " and ", playerName(name)]),
    ".",
  ];
  const sharing = (names) => names.length > 0 && [" Used the same address as ", listNames(names), "."];
  const entry = (player) =>
    el("li", el("b", nameOf(player, hasTrades)), ":", player.flags.map(describe), sharing(player.same_address));
  const summary = el("summary", `⚑ ${countOf(flagged.length, "player")} to ask about`);
  return el("details.flags", { open: "" }, summary, el("ul", flagged.map(entry)), el("p.muted", FLAG_ADVICE));
}

function resultTable(players, rounds, hasTrades) {
  const inRound = (number) => (player) => {
    const score = player.rounds.find(({ round }) => round === number);
    return score && el("span", { title: `Rank ${score.rank}, volume ${grouped(score.volume)}` }, profit(score.pnl));
  };
  const flag = (player) => isFlagged(player) && el("span.flag", { role: "img", "aria-label": "Flagged" }, "⚑");
  const columns = [
    ["Rank", ({ rank }) => rank, "muted"],
    ["Name", (player) => el("div", nameOf(player, hasTrades), flag(player)), "names"],
    ["Total", ({ pnl }) => el("b", profit(pnl)), "number"],
    ...rounds.map(({ round }) => [`Round ${round}`, inRound(round), "number"]),
    ["Volume", ({ volume }) => grouped(volume), "number.muted"],
  ];
  return table(columns, players, "ruled");
}
