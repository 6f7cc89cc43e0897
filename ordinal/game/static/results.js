// The results on the teacher's screen: the charts of the settled rounds, the players' table, and the CSV file.

import { attempt, download, get } from "../api.js";
import { el, patch } from "../dom.js";
import { grouped } from "../format.js";
import { announce } from "../notices.js";
import { notice, onAction, panel, profit, scroller, table } from "../widgets.js";
import { describeResult, isOver, listNames, minutesAndSeconds, playerName, sentence } from "./parts.js";
import { PriceChart } from "./price-chart.js";
import { tradesButton } from "./trades.js";

const FLAG_ADVICE = "A hint is a reason to look at the trades or to ask. It is no proof: honest players have luck too.";

export class ResultsView {
  node = el("div.results");
  /** The TeacherState of the latest `show`. */
  #state = null;
  /** The game and round that the teacher has chosen, or null for the latest. */
  #chosen = { game: null, round: null };
  /** The class may see this screen, so the flags appear only on request, and only until the game moves on. */
  #areFlagsShown = false;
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
      flags: () => {
        this.#areFlagsShown = !this.#areFlagsShown;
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
    if (this.#areFlagsShown && describeStep(game) !== describeStep(this.#state.game)) {
      this.#areFlagsShown = false;
      this.#render();
    }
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
    const flagsText = this.#areFlagsShown ? "Hide hints" : "Hints (not for the class)";
    const tools = el("div.tools", el("button.secondary", { "data-action": "flags", value: "" }, flagsText), save);
    const standings = [
      this.#areFlagsShown && listFlags(players, hasTrades),
      scroller(resultTable(players, rounds, round, hasTrades)),
    ];
    const focused = this.node.querySelector("[data-action]:focus");
    patch(this.node);
    patch(
      this.node,
      gameChoice,
      panel("round-chart", "Price against true value", this.#describeRound(round), roundChoice),
      panel("standings", `PnL in ${currency}`, standings, tools),
    );
    if (focused)
      this.node.querySelector(`[data-action="${focused.dataset.action}"][value="${focused.value}"]`)?.focus();
  }

  #describeRound({ elapsed_ms, contracts, news }) {
    const marks = news.map((item, index) => ({ at: item.elapsed_ms / 1000, label: String(index + 1) }));
    const figure = ({ name, max_price, result, outcome, prices }) => {
      const chart = new PriceChart(this.#charts.signal, { hasTimeAxis: true });
      const points = prices.map((it) => [it.elapsed_ms / 1000, Number(it.price)]);
      const to = Math.max(1, elapsed_ms / 1000, ...marks.map(({ at }) => at));
      chart.show({ prices: points, marks, from: 0, to, maxPrice: Number(max_price), result, outcome });
      const last = prices.length > 0 && [", and last traded at ", el("b", grouped(prices.at(-1).price))];
      return el(
        "figure",
        el("figcaption", el("bdi", name), describeResult({ result, outcome }), last, "."),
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

function describeStep({ game, round, phase }) {
  return [game, round, phase].join();
}

function choices(action, noun, numbers, chosen) {
  const button = (value) =>
    el("button", { "data-action": action, value, "aria-pressed": String(value === chosen) }, `${noun} ${value}`);
  return el("div.choices", { role: "group", "aria-label": noun }, numbers.map(button));
}

function nameOf(player, hasTrades) {
  return hasTrades ? tradesButton(player) : playerName(player.name);
}

/** The players with the largest gains come first, and then those in the largest groups at one address. */
function listFlags(players, hasTrades) {
  const largestGain = ({ flags }) => Math.max(0, ...flags.map(({ amount }) => Number(amount)));
  const flagged = players
    .filter(({ flags, same_address }) => flags.length > 0 || same_address.length > 0)
    .sort((a, b) => largestGain(b) - largestGain(a) || b.same_address.length - a.same_address.length);
  if (!flagged.length) return el("div.flags", "Nothing suggests a gift, or that someone has joined twice.");
  const describe = ({ round, counterparties, amount }) => [
    ` ${grouped(amount)} from `,
    counterparties.map((name, index) => [index > 0 && " and ", playerName(name)]),
    ` ${round === null ? "over the game" : `in round ${round}`} may be a gift.`,
  ];
  const sharing = (names) => names.length > 0 && [" May be the same person as ", listNames(names), " (same address)."];
  const entry = (player) =>
    el("li", el("b", nameOf(player, hasTrades)), ":", player.flags.map(describe), sharing(player.same_address));
  return el("div.flags", el("p.muted", FLAG_ADVICE), el("ul", flagged.map(entry)));
}

/** A player's private news in a round, each item with the number that it has in the chart. */
function listPrivateNews(player, { round }) {
  const item = ({ index, text, signal }) =>
    el("span", { title: text }, el("span.news-number", index + 1), " ", el("b", el("bdi", signal ?? text)));
  return el("div.private-news", player.rounds.find((it) => it.round === round)?.private_news.map(item));
}

function resultTable(players, rounds, chosen, hasTrades) {
  const inRound = (number) => (player) => {
    const score = player.rounds.find(({ round }) => round === number);
    return score && el("span", { title: `Rank ${score.rank}, volume ${grouped(score.volume)}` }, profit(score.pnl));
  };
  const hasNews = players.some((it) => it.rounds.find(({ round }) => round === chosen.round)?.private_news.length);
  const told = [`Told in round ${chosen.round}`, (player) => listPrivateNews(player, chosen), "told"];
  const roundColumns = ({ round }) => [
    ...(hasNews && round === chosen.round ? [told] : []),
    [`Round ${round}`, inRound(round), "number"],
  ];
  const columns = [
    ["Rank", ({ rank }) => rank, "muted"],
    ["Name", (player) => el("div", nameOf(player, hasTrades)), "names"],
    ["Total", ({ pnl }) => el("b", profit(pnl)), "number"],
    ...rounds.flatMap(roundColumns),
    ["Volume", ({ volume }) => grouped(volume), "number.muted"],
  ];
  return table(columns, players, "ruled");
}
