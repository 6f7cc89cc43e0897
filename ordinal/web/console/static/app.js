// The page: routing, the header and the token prompt.
//
// A route is #/VIEW?QUERY. A view is a function of (root, query, signal) that stops its work when the signal aborts.

import { get, memberToken, operatorToken, poll, signIn } from "./api.js";
import { setStopReasons } from "./contract.js";
import { el, patch } from "./dom.js";
import { timeOfDay, toLabel } from "./format.js";
import { guardRowButtons } from "./reading.js";
import { getDemoTokens, isDemoVisitor, openSignIn, tokenForm } from "./sign-in.js";
import { healthStatus, panel, status } from "./widgets.js";
import { showHistory } from "./views/history.js";
import { showLeaderboard } from "./views/leaderboard.js";
import { showLedger } from "./views/ledger.js";
import { showMarket } from "./views/market.js";
import { showMessages } from "./views/messages.js";
import { showNews, watchNews } from "./views/news.js";
import { showOperator } from "./views/operator.js";
import { showPipeline } from "./views/pipeline.js";
import { showSandbox } from "./views/sandbox.js";
import { showSessions } from "./views/sessions.js";
import { showTrace } from "./views/trace.js";

const VIEWS = new Map([
  ["sandbox", showSandbox],
  ["market", showMarket],
  ["news", showNews],
  ["leaderboard", showLeaderboard],
  ["operator", showOperator],
  ["pipeline", showPipeline],
  ["sessions", showSessions],
  ["messages", showMessages],
  ["trace", showTrace],
  ["ledger", showLedger],
  ["history", showHistory],
]);
const main = document.querySelector("main");
let view = new AbortController();

function openView(name) {
  view.abort();
  view = new AbortController();
  const root = el(`div.view.${name}`);
  main.replaceChildren(root);
  return root;
}

function route() {
  const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/);
  if (path === "sign-in") return redeem(new URLSearchParams(query).get("code") ?? "");
  const name = VIEWS.has(path) ? path : "market";
  document.title = `${toLabel(name)} · Ordinal`;
  const section = name === "messages" ? "#/sessions" : `#/${name}`;
  const links = document.querySelector(".top nav").getElementsByTagName("a");
  for (const link of links) link.ariaCurrent = link.hash === section ? "page" : null;
  const hadFocus = main.contains(document.activeElement);
  VIEWS.get(name)(openView(name), new URLSearchParams(query), view.signal);
  if (hadFocus && !main.contains(document.activeElement)) main.focus({ preventScroll: true });
  showUser();
}

async function redeem(code) {
  history.replaceState(null, "", "#/sessions");
  try {
    await signIn(code);
  } catch (error) {
    return openView("locked").append(panel("token", "Sign-in failed", el("p.down", { role: "alert" }, error.message)));
  }
  route();
}

function promptForToken({ detail: error }) {
  const problem = error?.status === 401 ? "The venue does not know this token." : error?.message;
  const alert = operatorToken.get() !== null && el("p.down", { role: "alert" }, problem);
  operatorToken.clear();
  const hint = el(
    "p.hint",
    "This view is for the operator. Create a token with: ordinal admin token add NAME. It is kept until you close this tab.",
  );
  const body = tokenForm(operatorToken, "Token", alert, hint);
  openView("locked").append(panel("token", "Token required", body));
  body.querySelector("input").focus();
  showUser();
}

function showConnection(badge, isOffline) {
  patch(document.getElementById("health"), badge);
  document.getElementById("offline").hidden = !isOffline;
  if (isOffline) document.getElementById("safe-mode").hidden = true; // the two notices have the same place
  main.classList.toggle("outdated", isOffline);
}

async function refreshHeader() {
  const pipeline = await get("pipeline", {}, neverAborted);
  patch(document.getElementById("venue"), pipeline.venue);
  const link = document.querySelector('nav a[href="#/sandbox"]');
  if (pipeline.venue.split(".")[0] === "sandbox" && link.hidden) link.hidden = !(await fetch("api/v1/sandbox")).ok;
  document.getElementById("safe-mode").hidden = !pipeline.problems["safe mode"];
  setStopReasons(pipeline.stopped);
  showConnection(healthStatus(pipeline.health), false);
}

async function showLeaderboardLink() {
  const { total } = await get("leaderboard", { limit: 1 }, neverAborted);
  document.querySelector('nav a[href="#/leaderboard"]').hidden = !total;
}

function showUser() {
  patch(document.getElementById("user"), memberToken.get() || operatorToken.get() ? "Signed in" : "Sign in");
  const isMember = Boolean(memberToken.get()) && !operatorToken.get() && !isDemoVisitor();
  for (const link of document.querySelectorAll("nav [data-operator]")) link.hidden = isMember;
}

function focusSearch(event) {
  if (event.key !== "/" || event.target.matches("input, textarea, select")) return;
  event.preventDefault();
  main.querySelector('input[type="search"], .query input')?.focus();
}

function showClock() {
  patch(document.getElementById("clock"), `${timeOfDay(new Date().toISOString())} UTC`);
}

const neverAborted = new AbortController().signal;
addEventListener("hashchange", route);
addEventListener("tokenchange", route);
addEventListener("userchange", showUser);
addEventListener("unauthorized", promptForToken);
addEventListener("keydown", focusSearch);
guardRowButtons(main);
document.getElementById("user").addEventListener("click", openSignIn);
document.getElementById("skip").addEventListener("click", () => main.focus());
poll(showLeaderboardLink, () => {}, 5000, neverAborted);
watchNews(document.querySelector('nav a[href="#/news"]'), neverAborted);
if (memberToken.get()) getDemoTokens().then(showUser); // after a reload
setInterval(showClock, 250);
poll(refreshHeader, () => showConnection(status("error", "Disconnected"), true), 1000, neverAborted);
route();
