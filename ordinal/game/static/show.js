// The projector's screen. It needs no token, and so cannot show anything secret. The join code is in its address.

import { get, memberToken, poll } from "../api.js";
import { el, patch } from "../dom.js";
import { grouped } from "../format.js";
import { DEPTH, LiveGame, LiveMarket, pollNews, selectNews } from "./live.js";
import {
  clock,
  connecting,
  countOf,
  isOver,
  largePrice,
  leaderboard,
  newsContent,
  playerName,
  qrCode,
  readCode,
  roundText,
  timeBar,
} from "./parts.js";
import { PriceChart } from "./price-chart.js";

const INVITATION_MS = 5000; // the computer's address changes when it joins another network
const BOOK_POLL_MS = 1000;
const SHOWN_NEWS = 2;
const main = document.querySelector("main");
const { signal } = new AbortController();
const parts = {
  header: el("header.show-header"),
  lobby: el("div.lobby"),
  markets: el("div.markets"),
  news: el("section.show-news", { "aria-label": "News" }),
  ranking: el("section.ranking"),
  joining: el("footer.joining"),
};
const floor = el("div.floor", parts.markets, parts.news, parts.ranking, parts.joining);
const screen = el("div.show", parts.header, parts.lobby, floor);
let invitation = null;
let previous = null;
let round = { symbols: "", cards: [], ending: new AbortController() };

memberToken.clear(); // a tab that has played before would get that player's private news
const live = new LiveGame("game", render, signal);
const allNews = pollNews(render, signal);

/** One contract's name, price, chart and order book. */
class MarketCard {
  #figures = el("div.figures");
  #book = el("table.order-book", { "aria-label": "Order book" });
  #polledBook = null;

  constructor(symbol, ending) {
    this.market = new LiveMarket(symbol, render, ending);
    this.chart = new PriceChart(ending);
    this.node = el("section.market-card", this.#figures, el("div.chart-room", this.chart.node), this.#book);
    // Without a token, this screen gets no WebSocket while others at its address hold them all.
    const load = async () => {
      const book = this.market.book ? null : await get("book", { symbol, depth: DEPTH }, ending);
      this.#polledBook = book?.stale ? null : book;
    };
    poll(load, () => (this.#polledBook = null), BOOK_POLL_MS, ending);
  }

  show(contract, news) {
    const { name, description, last_price, result, outcome } = contract;
    const book = live.isLive ? (this.market.book ?? this.#polledBook) : null;
    const figure = (kind, term, price) => el(`div.${kind}`, el("dt", term), largePrice("dd", price));
    const answer = outcome
      ? [
          el("div.main", el("dt", "Result"), el("dd", { style: `--length: ${1.3 * outcome.length}` }, outcome)),
          figure("final", "Pays", result),
        ]
      : figure("main.true-value", "True value", result);
    const prices =
      result === null
        ? figure("main", "Price", book && (book.statistics?.last ?? last_price))
        : [answer, figure("final", "Last price", last_price)];
    patch(this.#figures, el("h2", { dir: "auto" }, name), el("p", { dir: "auto" }, description), el("dl", prices));
    this.#book.hidden = result !== null;
    patch(this.#book, bookRows(book));
    this.chart.showLive(contract, this.market, news);
  }
}

/** The best bids and asks side by side. Empty levels keep their rows, so that nothing moves. */
function bookRows(book) {
  const row = (_, index) => {
    const [bid, ask] = [book?.bids[index], book?.asks[index]];
    const cell = (kind, value) => el(`td.${kind}`, grouped(value));
    const bidCells = [cell("muted", bid?.quantity), cell("bid", bid?.price)];
    return el("tr", bidCells, cell("ask", ask?.price), cell("muted", ask?.quantity));
  };
  const titles = ["Size", "Bid", "Ask", "Size"].map((title) => el("th", title));
  return [el("thead", el("tr", titles)), el("tbody", Array.from({ length: DEPTH }, row))];
}

function showMarkets({ contracts }, news) {
  const symbols = contracts.map(({ symbol }) => symbol).join();
  if (symbols !== round.symbols) {
    round.ending.abort();
    const ending = new AbortController();
    round = { symbols, ending, cards: contracts.map(({ symbol }) => new MarketCard(symbol, ending.signal)) };
    parts.markets.replaceChildren(...round.cards.map(({ node }) => node));
  }
  round.cards.forEach((card, index) => card.show(contracts[index], news));
}

function joinSteps({ is_joining_open }) {
  if (!readCode()) return el("p.muted", "To show the join code, open this screen from the teacher's.");
  const segments = invitation?.address.replace(/^http:\/\//, "").split(/\b(?=\/)/);
  const address = segments?.flatMap((segment) => [segment, el("wbr")]); // a long one wraps before a slash
  return [
    is_joining_open && invitation && qrCode(invitation.qr),
    el(
      `div.join-steps.${is_joining_open ? "" : "closed"}`,
      el("span.muted", is_joining_open ? "Scan, or go to" : "Joining is closed"),
      el("b.address", address),
      el("span.muted.code-label", "and enter the code"),
      el("b.join-code", readCode()),
    ),
  ];
}

function lobby(game) {
  const { contracts, players, leaderboard: first } = game;
  const about = ({ name, description }) =>
    el("p", { dir: "auto" }, el("b", /\p{Sentence_Terminal}$/u.test(name) ? name : `${name}.`), " ", description);
  const names = [
    first.map(({ name }) => playerName(name)),
    players > first.length && el("span.muted", `+${players - first.length}`),
  ];
  return [
    el("div.invitation", joinSteps(game)),
    el("div.lobby-about", contracts.map(about)),
    el("div.arrivals", el("h2", players ? countOf(players, "player") : "Waiting for players…"), el("div", names)),
  ];
}

/** Forget the join code if another game has been started at this address, since that has a code of its own. */
function checkForNewGame(game) {
  const progress = previous && (game.game - previous.game || game.round - previous.round);
  if (previous && progress <= 0 && game.round_listed_at !== previous.round_listed_at) location.hash = "";
  previous = game;
}

function render() {
  const { game } = live;
  if (!game) return;
  checkForNewGame(game);
  if (!screen.isConnected) main.replaceChildren(screen);
  const isLobby = game.phase === "waiting" && !game.has_started && game.is_joining_open;
  const news = selectNews(allNews, game);
  const item = (it) => el("p.news-item", { "data-key": it.id }, el("span", newsContent(it)));
  [parts.lobby.hidden, floor.hidden] = [!isLobby, isLobby];
  screen.dataset.phase = game.phase;
  screen.classList.toggle("is-stale", !live.isLive);
  patch(
    parts.header,
    el("div", el("h1", { dir: "auto" }, game.title), el("span.muted", roundText(game))),
    clock(live),
    timeBar(live),
  );
  patch(parts.lobby, isLobby && lobby(game));
  showMarkets(game, news);
  patch(
    parts.news,
    news.length ? news.slice(0, SHOWN_NEWS).map(item) : el("p.no-news", isOver(game) ? "No news" : "No news yet"),
  );
  const title = el(
    "h2",
    game.phase === "ended" ? "Final leaderboard" : "Leaderboard",
    el("span.muted", countOf(game.players, "player")),
  );
  patch(parts.ranking, title, leaderboard(game.leaderboard));
  patch(parts.joining, !isLobby && joinSteps(game));
}

async function loadInvitation() {
  if (readCode()) invitation = await get("game/invitation", { code: readCode() }, signal);
  render();
}

main.replaceChildren(connecting());
addEventListener("hashchange", () => location.reload());
poll(loadInvitation, () => {}, INVITATION_MS, signal);
