// The player's screen. On a phone it fits without scrolling, and its buttons keep their places whatever arrives.

import { attempt } from "../api.js";
import { closeButton, openDialog } from "../dialog.js";
import { el, patch } from "../dom.js";
import { grouped } from "../format.js";
import { Member } from "../member.js";
import { announceFill } from "../notices.js";
import { onAction, profit } from "../widgets.js";
import { howToPlay, openHelp } from "./help.js";
import { LiveGame, LiveMarket, fetchNews, selectNews } from "./live.js";
import {
  clock,
  connecting,
  countOf,
  isOver,
  leaderboard,
  newsContent,
  playerName,
  roundText,
  timeBar,
} from "./parts.js";
import { PriceChart } from "./price-chart.js";
import { TradingPanel } from "./trading.js";

const COUNTING_MS = 350; // the game counts a trade in the position shortly after its fill
const notices = document.getElementById("notices");

export class PlayerScreen {
  #live;
  #member = null;
  #market = null;
  #chart;
  #panel;
  /** Both end while the page is hidden, since the sockets of a sleeping phone die without notice. */
  #memberStream = new AbortController();
  #marketStream = new AbortController();
  #chosen = 0;
  #news = new Map();
  #newsState = "missing";
  /** The ExecIDs of the fills that need no notice, or null before the first list of fills. */
  #knownFills = null;
  #counting = null;
  #parts = {
    header: el("header.player-header"),
    contract: el("section.about", { "aria-label": "Contract" }),
    news: el("section.news-list", { "aria-label": "News", "aria-live": "polite" }),
    standing: el("dl.standing"),
    welcome: el("div.welcome"),
    interlude: el("section.interlude"),
  };
  #node;

  /** `callbacks` has onReady, onRefused for a token that is not a player's, and onLeave. */
  constructor(root, callbacks, signal) {
    this.root = root;
    this.callbacks = callbacks;
    this.signal = signal;
    const { header, contract, news, standing, welcome, interlude } = this.#parts;
    this.#chart = new PriceChart(signal);
    this.#panel = new TradingPanel();
    const market = el("div.market-side", welcome, contract, news, el("div.chart-room", this.#chart.node));
    const own = el("div.own-side", el("div.notice-line", notices), standing, this.#panel.node, interlude);
    this.#node = el("div.player", header, market, own);
    onAction(this.#node, {
      help: () => openHelp(this.#live.state, callbacks.onLeave),
      contract: (index) => this.#choose(Number(index)),
      details: () => this.#openDetails(),
    });
    notices.replaceChildren();
    root.replaceChildren(connecting());
    this.#live = new LiveGame("game/player", () => this.#render(), signal);
    document.addEventListener("visibilitychange", () => document.hidden && this.#disconnect(), { signal });
    addEventListener("news", ({ detail }) => this.#news.set(detail.id, detail), { signal });
    signal.addEventListener("abort", () => this.#disconnect());
  }

  get #contract() {
    const { contracts } = this.#live.game;
    return contracts[this.#chosen] ?? contracts[0];
  }

  get #roundNews() {
    return selectNews([...this.#news.values()], this.#live.game);
  }

  #choose(index) {
    this.#chosen = index;
    this.#render();
  }

  #disconnect() {
    this.#memberStream.abort();
    this.#marketStream.abort();
    [this.#member, this.#market] = [null, null];
  }

  #connect() {
    if (this.#member === null) {
      this.#memberStream = new AbortController();
      this.#member = new Member(this.#memberStream.signal, { isValued: false });
      this.#member.addEventListener("change", () => this.#render());
    }
    if (this.#market?.symbol !== this.#contract.symbol) {
      this.#marketStream.abort();
      this.#marketStream = new AbortController();
      this.#market = new LiveMarket(this.#contract.symbol, () => this.#render(), this.#marketStream.signal);
    }
    if (!this.#member.isLive) this.#newsState = "missing";
    else if (this.#newsState === "missing") this.#loadNews();
  }

  /** Load the items from before the member's stream began. */
  #loadNews() {
    this.#newsState = "requested";
    const load = async () => {
      for (const item of await fetchNews(this.signal)) this.#news.set(item.id, item);
      this.#render();
    };
    attempt(load, () => (this.#newsState = "missing"), this.signal);
  }

  /** Announce the new fills, also those from while the phone slept. Fills at one price make one notice. */
  #announceFills() {
    const { fills, isLive } = this.#member;
    if (!isLive) return;
    const fresh = this.#knownFills ? fills.filter(({ exec_id }) => !this.#knownFills.has(exec_id)) : [];
    this.#knownFills = new Set(fills.map(({ exec_id }) => exec_id));
    const sums = new Map();
    for (const fill of fresh.reverse()) {
      const key = fill.kind === "fill" ? [fill.symbol, fill.side, fill.price].join() : fill.exec_id;
      sums.set(key, { ...fill, quantity: Number(fill.quantity) + (sums.get(key)?.quantity ?? 0) });
    }
    for (const fill of sums.values()) {
      const name = this.#live.game.contracts.find(({ symbol }) => symbol === fill.symbol)?.name ?? fill.symbol;
      announceFill({ ...fill, symbol: fill.kind === "fill" ? `× ${name}` : name });
    }
    if (!fresh.length) return;
    clearTimeout(this.#counting);
    this.#counting = setTimeout(() => this.#live.refresh(), COUNTING_MS);
  }

  #render() {
    const [live, parts] = [this.#live, this.#parts];
    if (this.signal.aborted || document.hidden) return;
    if (live.isRefused) return this.callbacks.onRefused();
    if (!live.game?.contracts.length) return;
    if (!this.#node.isConnected) {
      this.root.replaceChildren(this.#node);
      this.callbacks.onReady();
    }
    this.#connect();
    this.#announceFills();
    const [{ game, score, holdings }, contract, news] = [live.state, this.#contract, this.#roundNews];
    const hasTrading = game.phase === "running" || game.phase === "paused";
    this.#node.dataset.phase = game.phase;
    this.#node.classList.toggle("is-stale", !live.isLive);
    patch(parts.header, playerHeader(live));
    patch(parts.contract, aboutContract(contract, live.state));
    this.#showNews(news);
    patch(
      parts.standing,
      standing(
        game,
        score,
        holdings.find(({ symbol }) => symbol === contract.symbol),
      ),
    );
    patch(parts.welcome, game.phase === "waiting" && welcome(game));
    patch(
      parts.interlude,
      !hasTrading && (isOver(game) ? outcome(live.state) : [el("h2", "How to play"), howToPlay()]),
    );
    this.#panel.node.hidden = !hasTrading;
    this.#panel.show({
      contract,
      phase: game.phase,
      isLive: live.isLive,
      book: this.#market.book,
      member: this.#member,
    });
    this.#chart.showLive(contract, this.#market, news);
  }

  /** The latest private item comes first, so that later public ones cannot hide it. */
  #showNews(news) {
    const latest = [news.find((it) => it.private), news.find((it) => !it.private)].filter(Boolean);
    const row = (item) =>
      el(
        `button.news-item.${item.private ? "private" : ""}`,
        { "data-action": "details", "data-key": item.id },
        el("span", newsContent(item)),
        item === latest.at(-1) && news.length > latest.length && el("span.more", `+${news.length - latest.length}`),
      );
    const node = this.#parts.news;
    if (news.length !== node.querySelectorAll(".news-item").length) node.scrollTop = 0;
    const rows = [...latest, ...news.filter((it) => !latest.includes(it))].map(row);
    patch(node, rows.length ? rows : el("p.no-news", "No news yet"));
  }

  #openDetails() {
    const { name, description, max_price, max_position } = this.#contract;
    const terms = `It pays 0 to ${grouped(max_price)}. You can be long or short up to ${grouped(max_position)}.`;
    const news = this.#roundNews.map((item) => el(`p.news-item.${item.private ? "private" : ""}`, newsContent(item)));
    const text = [el("p", { dir: "auto" }, description), el("p.muted", terms)];
    openDialog(
      name,
      el("div.sheet", { tabindex: -1, autofocus: "" }, text, news, el("div.buttons", closeButton("Close"))),
    );
  }
}

function playerHeader(live) {
  const { game, score } = live.state;
  return [
    el("div.who", el("b", playerName(score.name)), el("span.muted", roundText(game))),
    clock(live),
    el("button.help", { "data-action": "help", "aria-label": "Help, and a token for a bot" }, "?"),
    timeBar(live),
  ];
}

function aboutContract(contract, { game, holdings }) {
  const priceOf = ({ result, last_price }) => grouped(result ?? last_price) ?? "–";
  const worth = (it) => it.outcome ? el("b", `${it.outcome}: pays ${priceOf(it)}`) : el("span.up", `Worth ${priceOf(it)}`);
  const tab = (it, index) => {
    const position = holdings.find(({ symbol }) => symbol === it.symbol)?.position;
    const attributes = { "data-action": "contract", value: index, "aria-pressed": String(it === contract) };
    const held = Boolean(position) && [" · ", profit(String(position))];
    return el(
      "button",
      attributes,
      el("bdi", it.name),
      it.result === null ? el("span", priceOf(it), held) : worth(it),
    );
  };
  const last = contract.outcome
    ? el("span", worth(contract))
    : el("span.muted", contract.result === null ? "Last price " : "True value ", el("b", priceOf(contract)));
  return [
    game.contracts.length > 1
      ? el("div.contract-tabs", { role: "group", "aria-label": "Contracts" }, game.contracts.map(tab))
      : el("div.contract-title", el("h1", { dir: "auto" }, contract.name), game.phase !== "waiting" && last),
    el("button.contract-text", { "data-action": "details" }, el("span", { dir: "auto" }, contract.description)),
  ];
}

function standing(game, score, holding) {
  const position = holding?.position ?? 0;
  const figure = (term, ...value) => el("div", el("dt", term), el("dd", value));
  const direction = position !== 0 && el("small", position > 0 ? " long" : " short");
  return [
    isOver(game)
      ? figure("Total PnL", profit(score.pnl))
      : figure("Position", el("span.position", grouped(position).replace("-", "−")), direction),
    figure("PnL this round", el("span.round-pnl", profit(score.round_pnl))),
    figure("Rank", score.rank, el("small", ` of ${game.players}`)),
  ];
}

function welcome({ round, has_started, players }) {
  const advice = `${countOf(players, "player")}. Wait for the teacher to start.`;
  return [el("h2", has_started ? `Get ready for round ${round}` : "You are in!"), el("p.muted", advice)];
}

function outcome({ game, score }) {
  const scores = game.leaderboard.some(({ participant }) => participant === score.participant) ? [] : [score];
  const title = game.phase === "ended" ? "Final leaderboard" : `Leaderboard after round ${game.round}`;
  return [el("h2", title), leaderboard([...game.leaderboard, ...scores], score.participant)];
}
