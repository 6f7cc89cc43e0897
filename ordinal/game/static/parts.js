// Elements that the game's screens share.

import { ApiError } from "../api.js";
import { closeButton, openDialog } from "../dialog.js";
import { el, patch } from "../dom.js";
import { grouped } from "../format.js";
import { form, profit } from "../widgets.js";

const PHASES = {
  waiting: "Not started",
  running: "Trading",
  paused: "Paused",
  settled: "Round over",
  ended: "Game over",
};
const URGENT_S = 10;
const QUIET_ZONE = 4; // the light border that a QR code needs, in modules
const SVG = "http://www.w3.org/2000/svg";

/** A name, isolated so that its direction of writing cannot reorder the text around it. */
export function playerName(name) {
  return el("bdi.player-name", { title: name }, name);
}

/** A price in large type, which the style sheets make smaller if it has many digits. */
export function largePrice(tag, price) {
  const text = grouped(price) ?? "–";
  return el(tag, { style: `--length: ${text.length}` }, text);
}

/** The words that follow a contract's name once it has a result. */
export function describeResult({ result, outcome }) {
  const price = el("b", grouped(result));
  return outcome ? [" ended with ", el("b", el("bdi", outcome)), ", so it paid ", price] : [" was worth ", price];
}

export function countOf(number, noun) {
  return `${grouped(number)} ${noun}${number === 1 ? "" : "s"}`;
}

export function minutesAndSeconds(seconds) {
  return `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
}

export function roundText({ round, rounds }) {
  return `Round ${round} of ${rounds}`;
}

export function isOver({ phase }) {
  return phase === "settled" || phase === "ended";
}

/** The phase and the time that is left, of a LiveGame. */
export function clock({ game, seconds, isLive }) {
  const isUrgent = isLive && game.phase === "running" && seconds <= URGENT_S;
  return el(
    `div.game-clock.${isLive ? game.phase : "offline"}.${isUrgent ? "urgent" : ""}`,
    el("span.phase", isLive ? PHASES[game.phase] : "Reconnecting…"),
    isLive && el("b", { role: "timer" }, minutesAndSeconds(isOver(game) ? 0 : seconds)),
  );
}

/** A bar that gets shorter as the round runs. */
export function timeBar({ game, seconds }) {
  const share = isOver(game) ? 0 : Math.min(1, (1000 * seconds) / game.round_ms);
  return el("div.time-bar", { style: `--left: ${(100 * share).toFixed(1)}%` });
}

/** A list of Scores, in which the row of the participant `own` stands out. */
export function leaderboard(scores, own) {
  const row = ({ rank, participant, name, pnl }) =>
    el(
      `li.${participant === own ? "you" : ""}`,
      el(`span.place.${Number(pnl) > 0 && rank <= 3 ? `place-${rank}` : ""}`, rank),
      playerName(name),
      el("b", profit(pnl)),
    );
  return el("ol.scores", { "aria-label": "Leaderboard" }, scores.map(row));
}

/** A news item's label and text. */
export function newsContent({ headline, text, private: isPrivate }) {
  return [
    el("span.news-label", isPrivate ? "Only for you" : "News"),
    " ",
    el("bdi.headline", headline),
    text && [" ", el("bdi.news-text", text)],
  ];
}

/** Draw the rows of an Invitation's QR code. It is dark on light in both themes, which every camera can read. */
export function qrCode(rows) {
  const [svg, path] = ["svg", "path"].map((tag) => document.createElementNS(SVG, tag));
  const size = rows.length + 2 * QUIET_ZONE;
  const squares = rows.flatMap((row, y) => [...row].map((module, x) => (module === "1" ? `M${x} ${y}h1v1h-1z` : "")));
  path.setAttribute("d", squares.join(""));
  svg.setAttribute("viewBox", `${-QUIET_ZONE} ${-QUIET_ZONE} ${size} ${size}`);
  svg.append(path);
  return el("div.qr", { role: "img", "aria-label": "QR code for joining" }, svg);
}

/** Text with a button that copies it. `navigator.clipboard` would need HTTPS. */
export function copyable(label, text) {
  const [code, button] = [
    el("code", text),
    el("button.secondary", { type: "button", "aria-label": `Copy: ${label}` }, "Copy"),
  ];
  button.addEventListener("click", () => {
    getSelection().selectAllChildren(code);
    patch(button, document.execCommand("copy") ? "Copied" : "Selected");
  });
  return el("div.copyable", el("span.muted", label), button, code);
}

/** A card in the middle of an otherwise empty page. */
export function centred(...children) {
  return el("div.centred", el("img", { src: "static/icon.svg", alt: "", width: 44, height: 44 }), children);
}

export function connecting() {
  return centred(el("h1", "Connecting to the game…"), el("p.muted", "This page continues by itself."));
}

/** Return the message of an error as a sentence. */
export function sentence({ message }) {
  return message[0].toUpperCase() + message.slice(1) + (/[.!?]$/.test(message) ? "" : ".");
}

/** Ask before `run` is called. The dialog stays open with the message of an ApiError. */
export function confirmAction({ title, effect = null, verb, isDangerous = true, fields = null }, run) {
  const [button, problem] = [
    el(`button.primary.${isDangerous ? "danger" : ""}`, verb),
    el("p.down", { role: "alert" }),
  ];
  const buttons = el("div.buttons", closeButton("Cancel"), button);
  const dialog = openDialog(title, form(submit, effect && el("p", effect), fields, problem, buttons));

  async function submit() {
    if (button.ariaDisabled === "true") return;
    button.ariaDisabled = "true";
    try {
      await run();
      dialog.close();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      patch(problem, sentence(error));
      button.ariaDisabled = "false";
    }
  }
}

/** Return the first few of some players' names, and how many more there are. */
export function listNames(names) {
  const shown = names.slice(0, 4).map((name, index) => [index > 0 && " and ", playerName(name)]);
  return [shown, names.length > shown.length && ` and ${grouped(names.length - shown.length)} more`];
}

/** Return a parameter of the address's fragment, and remove the fragment so that nobody sees or shares it. */
export function takeSecret(name) {
  const value = new URLSearchParams(location.hash.slice(1)).get(name);
  if (value !== null) history.replaceState(null, "", location.pathname);
  return value?.match(/^[!-~]+$/) ? value : null; // other text cannot be sent in a header
}

export function readCode() {
  return new URLSearchParams(location.hash.slice(1)).get("code") ?? "";
}
