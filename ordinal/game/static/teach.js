// The teacher's screen. The class may see it, so it shows no token, no flag unless asked, and no result before its time.

import { ApiError, get, operatorToken, poll, randomId, send } from "../api.js";
import { closeButton, openDialog } from "../dialog.js";
import { el, patch } from "../dom.js";
import { grouped } from "../format.js";
import { announce } from "../notices.js";
import { READ_MS } from "../reading.js";
import { field, form, notice, onAction, panel, profit, scroller, searchBox, table, textInput } from "../widgets.js";
import { LiveGame, pollNews, selectNews } from "./live.js";
import {
  centred,
  clock,
  confirmAction,
  connecting,
  copyable,
  countOf,
  describeResult,
  listNames,
  newsContent,
  playerName,
  qrCode,
  roundText,
  sentence,
  takeSecret,
  timeBar,
} from "./parts.js";
import { ResultsView } from "./results.js";
import { confirmBust, openTrades, tradeTable, tradesButton } from "./trades.js";

const INVITATION_MS = 5000; // the computer's address changes when it joins another network
const CONFIRMATIONS = {
  "end-round": {
    title: "End this round now?",
    effect: "Trading stops, and everyone sees the true value. The round cannot be resumed.",
    verb: "End round",
  },
  end: {
    title: "End the game now?",
    effect: "A round that has started is settled, and the remaining rounds are not played.",
    verb: "End game",
  },
  again: {
    title: "Play again?",
    effect: "The players stay, and start again from zero. The results of this game stay available. " +
      "If your case fixes its true values, they are repeated, and the players know them.",
    verb: "Play again",
    isDangerous: false,
  },
};
const main = document.querySelector("main");
const byName = new Intl.Collator(undefined, { numeric: true }).compare;

class TeacherScreen {
  #live;
  #news;
  #results;
  #invitation = null;
  #tab = "game";
  /** The game, round and phase that the buttons are for, and since when. */
  #step = { key: null, since: 0 };
  #isSending = false;
  #search = searchBox("Find a player");
  #parts = {
    header: el("header.teach-header"),
    control: el("section.control", { "aria-label": "Round" }),
    joining: el("div.join-line"),
    sharing: el("div.sharing"),
    count: el("span.muted"),
    players: scroller(),
    trades: scroller(),
    news: scroller(),
    lesson: el("div.lesson"),
  };
  #desk;
  #node;

  constructor(onRefused, signal) {
    this.onRefused = onRefused;
    this.signal = signal;
    const parts = this.#parts;
    this.#results = new ResultsView(signal);
    this.#desk = el(
      "div.desk",
      panel("players", "Players", [parts.joining, parts.sharing, parts.players], el("div.tools", parts.count, this.#search)),
      panel("named-trades", "Trades", parts.trades),
      panel("newsroom", "News for everyone", [newsForm(), parts.news]),
      panel("about-case", "What this case teaches", scroller(parts.lesson)),
    );
    this.#node = el("div.teach", parts.header, parts.control, this.#desk, this.#results.node);
    this.#search.addEventListener("input", () => this.#render());
    onAction(this.#node, {
      tab: (name) => this.#showTab(name),
      command: (name) => this.#run(name, { round: this.#live.game.round }),
      confirm: (name) => this.#confirm(name),
      joining: (open) => this.#run("joining", { open: open === "open" }),
      rename: (participant) => this.#rename(this.#findPlayer(participant)),
      link: (participant) => this.#replaceToken(this.#findPlayer(participant)),
      remove: (participant) => this.#remove(this.#findPlayer(participant)),
      trades: (participant) => openTrades(this.#findPlayer(participant), this.#live.game, this.signal),
      duplicates: (address) => this.#removeDuplicates(address),
      bust: (id) => confirmBust(this.#live.state.trades.find(({ trade_id }) => trade_id === id)),
    });
    main.replaceChildren(connecting());
    this.#live = new LiveGame("game/teacher", () => this.#render(), signal);
    this.#news = pollNews(() => this.#render(), signal);
  }

  #findPlayer(participant) {
    return this.#live.state.players.find((it) => it.participant === participant);
  }

  #showTab(name) {
    this.#tab = name;
    this.#render();
  }

  async #post(path, body) {
    this.#live.accept(await send("POST", `game/${path}`, JSON.stringify(body)));
  }

  async #run(path, body) {
    this.#isSending = true;
    this.#render();
    try {
      await this.#post(path, body);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      announce(sentence(error), "error");
    }
    this.#isSending = false;
    this.#render();
  }

  #confirm(name) {
    const { round } = this.#live.game;
    confirmAction(CONFIRMATIONS[name], () => this.#post(name, { round }));
  }

  #rename({ participant, name }) {
    const input = textInput({ value: name, required: "", dir: "auto" });
    const question = {
      title: "Rename a player",
      verb: "Rename",
      isDangerous: false,
      fields: el("fieldset", field("Name", input, "wide")),
    };
    confirmAction(question, () => this.#post(`players/${participant}/rename`, { name: input.value.trim() }));
    input.select();
  }

  #remove({ participant, name }) {
    const effect = [playerName(name), " will be signed out, and taken out of the results. This cannot be undone."];
    confirmAction({ title: "Remove this player?", effect, verb: "Remove" }, () =>
      this.#post(`players/${participant}/remove`),
    );
  }

  #removeDuplicates(address) {
    const { participants } = this.#live.state.shared_addresses.find((it) => it.address === address);
    const [first, ...others] = participants.map((it) => this.#findPlayer(it).name);
    const effect = [
      [playerName(first), " joined first, and stays. This removes ", listNames(others), ", and cannot be undone. "],
      "Nobody else can join from this address until you open joining again. ",
      "Different people have one address if they are behind the same router, so count heads first.",
    ];
    const question = { title: `Remove ${countOf(others.length, "player")}?`, effect, verb: "Remove" };
    confirmAction(question, () => this.#post("remove-duplicates", { address }));
  }

  #replaceToken({ participant, name }) {
    const effect = [
      ["This signs ", playerName(name), " in on another device, and out on the old one. "],
      "Whoever sees the link can trade as this player, so keep it off the projector.",
    ];
    confirmAction({ title: "Make a new link?", effect, verb: "Show the link", isDangerous: false }, async () => {
      const { invitation } = await send("POST", `game/players/${participant}/token`);
      const content = [
        el("p", "Let only ", playerName(name), " scan this."),
        qrCode(invitation.qr),
        copyable("Link", invitation.link),
      ];
      openDialog("New link", el("div.sheet", content, el("div.buttons", closeButton("Close"))));
    });
  }

  #loadInvitation() {
    const load = async () => {
      this.#invitation = await get("game/invitation", { code: this.#live.state.join_code }, this.signal);
      this.#render();
    };
    poll(load, () => {}, INVITATION_MS, this.signal);
  }

  /** Note a new phase. The buttons then have other meanings, so they take no click until they can have been read. */
  #followPhase({ game, round, phase }) {
    const key = [game, round, phase].join();
    if (key === this.#step.key) return;
    this.#step = { key, since: this.#step.key === null ? -Infinity : performance.now() };
    if (phase !== "settled") this.#tab = phase === "ended" ? "results" : "game";
    setTimeout(() => this.#render(), READ_MS);
  }

  #render() {
    const [live, parts] = [this.#live, this.#parts];
    if (this.signal.aborted) return;
    if (live.isRefused) return this.onRefused();
    if (!live.state) return;
    if (!this.#node.isConnected) {
      main.replaceChildren(this.#node);
      this.#loadInvitation();
    }
    const { game, players, trades, lesson } = live.state;
    this.#followPhase(game);
    const isReady = live.isLive && !this.#isSending && performance.now() - this.#step.since >= READ_MS;
    this.#node.classList.toggle("is-stale", !live.isLive);
    patch(parts.header, teacherHeader(live.state, this.#tab));
    patch(parts.control, control(live, isReady));
    [this.#desk.hidden, this.#results.node.hidden] = [this.#tab !== "game", this.#tab !== "results"];
    if (this.#tab === "results") return this.#results.show(live.state);
    const item = (it) => el("p.news-item", { "data-key": it.id }, newsContent(it));
    patch(parts.joining, joinLine(live.state, this.#invitation));
    patch(parts.sharing, sharingLines(live.state));
    patch(parts.count, grouped(players.length));
    patch(parts.players, playerTable(players, this.#search.value));
    patch(parts.trades, trades.length ? tradeTable(trades, game) : notice("No trades in this round"));
    patch(
      parts.news,
      selectNews(this.#news, game)
        .filter((it) => !it.private)
        .map(item),
    );
    patch(
      parts.lesson,
      (lesson || "This case has no lesson.").split(/\n\s*\n/).map((text) => el("p", { dir: "auto" }, text)),
    );
  }
}

function projectorLink({ join_code }, kind) {
  const href = `show#${new URLSearchParams({ code: join_code })}`;
  // Without an opener, the new tab does not get this one's token.
  return el(`a.button.${kind}`, { href, target: "_blank", rel: "noopener" }, "Open the projector's screen");
}

function teacherHeader(state, shown) {
  const tab = (value, text) =>
    el("button.tab", { "data-action": "tab", value, "aria-pressed": String(value === shown) }, text);
  return [
    el("img", { src: "static/icon.svg", alt: "", width: 22, height: 22 }),
    el("h1", { dir: "auto" }, state.game.title),
    el("div", { role: "group", "aria-label": "Show" }, tab("game", "Game"), tab("results", "Results")),
    projectorLink(state, "quiet"),
  ];
}

/** Return what to do next, and the commands as [action, command, text], of which the first is the usual one. */
function planStep({ phase, round, players, has_started, is_joining_open }) {
  const endGame = ["confirm", "end", "End game"];
  const early = [["confirm", "end-round", "End round"], endGame];
  const start = ["command", "start", `Start round ${round}`];
  if (phase === "waiting" && has_started) return ["Everyone starts this round with the same cash.", start, endGame];
  if (phase === "waiting" && !is_joining_open)
    return [`${countOf(players, "player")}. Open joining if someone is missing.`, start];
  if (phase === "waiting" && !players) return ["Show the projector's screen, so that the class can join.", start];
  if (phase === "waiting") return [`${countOf(players, "player")} so far. Starting closes joining.`, start];
  if (phase === "running")
    return ["The round ends by itself when the clock runs out.", ["command", "pause", "Pause"], ...early];
  if (phase === "paused")
    return ["The clock stands still, and nobody can trade.", ["command", "start", "Resume"], ...early];
  if (phase === "ended")
    return ["Download the results, or play again with the same players.", ["confirm", "again", "Play again"]];
  return ["The results have a chart of this round to discuss.", ["command", "next-round", "Next round"], endGame];
}

function control(live, isReady) {
  const { game, problem } = live.state;
  const [advice, ...commands] = planStep(game);
  const needsPlayers = game.phase === "waiting" && !game.has_started && !game.players;
  const button = ([action, value, text], index) => {
    const attributes = { "data-action": action, value, "aria-disabled": String(!isReady) };
    return el(index || needsPlayers ? "button.secondary" : "button.primary", attributes, text);
  };
  const price = (it) =>
    el(
      "span",
      el("bdi", it.name),
      it.result === null ? [" last traded at ", el("b", grouped(it.last_price))] : describeResult(it),
    );
  const prices = game.contracts.filter(({ last_price, result }) => (result ?? last_price) !== null).map(price);
  const offline =
    "The game does not respond. If you have stopped it, run the same command again: it continues where it was.";
  const trouble = live.isLive ? problem && sentence({ message: problem }) : offline;
  return [
    clock(live),
    el(
      "div.situation",
      el("h2", roundText(game), prices),
      trouble ? el("p.down", { role: "alert" }, trouble) : el("p.muted", advice),
    ),
    el("div.commands", needsPlayers && projectorLink(live.state, "loud"), commands.map(button)),
    timeBar(live),
  ];
}

function joinLine({ game, join_code }, invitation) {
  const isOpen = game.is_joining_open;
  return [
    isOpen && invitation && qrCode(invitation.qr),
    el(
      "div",
      el("p.muted", isOpen ? ["Join at ", el("b", invitation?.address ?? "…")] : "Joining is closed"),
      el(`b.join-code.${isOpen ? "" : "muted"}`, join_code),
    ),
    el(
      "button.secondary",
      { "data-action": "joining", value: isOpen ? "close" : "open" },
      isOpen ? "Close joining" : "Open joining",
    ),
  ];
}

/**
 * A whole class may have one address. That shows only while joining is open, when one person could take all places.
 * The lines have no names, because the class may see them.
 */
function sharingLines({ game, shared_addresses }) {
  const line = ({ address, participants, is_unusual }) =>
    el(
      "div",
      { "data-key": address },
      el(
        "p.muted",
        `${countOf(participants.length, "player")} use one address`,
        is_unusual ? ". Does each person have only one name?" : ", which is normal behind a router.",
      ),
      el("button.secondary", { "data-action": "duplicates", value: address }, "Keep only one"),
    );
  return shared_addresses.filter(({ is_unusual }) => is_unusual || game.is_joining_open).map(line);
}

/** The players are in order of name, so that their rows do not move with every trade. */
function playerTable(players, search) {
  const shown = players.filter(({ name }) => name.toLowerCase().includes(search.trim().toLowerCase()));
  if (!shown.length)
    return players.length ? notice("No matches") : notice("No players yet", "They appear here as they join.");
  const actions = ({ participant, name }) => {
    const button = (action, text) =>
      el("button.secondary", { "data-action": action, value: participant, "aria-label": `${text}: ${name}` }, text);
    return el("div.steps", button("rename", "Rename"), button("link", "New link"), button("remove", "Remove"));
  };
  const columns = [
    ["Name", tradesButton, "names"],
    ["Rank", ({ rank }) => `#${rank}`, "number.muted"],
    ["PnL", ({ pnl }) => profit(pnl), "number"],
    ["", actions, "actions"],
  ];
  return table(
    columns,
    shown.sort((a, b) => byName(a.name, b.name)),
    "ruled",
    ({ participant }) => participant,
  );
}

function newsForm() {
  const input = el("input", {
    required: "",
    dir: "auto",
    autocomplete: "off",
    placeholder: "Write a headline",
    "aria-label": "Headline",
  });
  let attempt = {}; // the same text keeps its key until it is published, so that a retry cannot publish it twice

  async function publish() {
    const headline = input.value.trim();
    if (attempt.headline !== headline) attempt = { headline, key: randomId() };
    try {
      await send("POST", "admin/news", JSON.stringify({ headline }), { "Idempotency-Key": attempt.key });
      [input.value, attempt] = ["", {}];
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      announce(sentence(error), "error");
    }
  }

  return form(publish, input, el("button.secondary", "Send"));
}

let view = new AbortController();

function askForLink(title) {
  view.abort();
  main.replaceChildren(
    centred(el("h1", title), el("p.muted", "Open the teacher's link that ordinal game has printed in the terminal.")),
  );
}

function route() {
  const linked = takeSecret("token");
  if (linked) operatorToken.set(linked);
  if (operatorToken.get() === null) return askForLink("This screen is for the teacher");
  view.abort();
  view = new AbortController();
  new TeacherScreen(() => askForLink("This link is not for this game"), view.signal);
}

addEventListener("hashchange", route);
route();
