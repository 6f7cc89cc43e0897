// The players' page: the form for joining, or the screen of the player whose token this browser has kept.

import { memberToken, storageKey } from "../api.js";
import { showJoining } from "./join.js";
import { confirmAction, takeSecret } from "./parts.js";
import { PlayerScreen } from "./player.js";

const TOKEN_KEY = storageKey("ordinal-player-token"); // in localStorage, so that it survives a closed tab
const main = document.querySelector("main");
let view = new AbortController();

function openView() {
  view.abort();
  view = new AbortController();
  document.querySelector("dialog")?.close();
  return view.signal;
}

function useToken(token) {
  if (token === null) localStorage.removeItem(TOKEN_KEY);
  else localStorage.setItem(TOKEN_KEY, token);
  route();
}

/** A refused token stays stored, since it works again if the teacher returns to the earlier game. */
function join(isRefused) {
  memberToken.clear();
  showJoining(main, isRefused, useToken, openView());
}

function route() {
  const [linked, stored] = [takeSecret("token"), localStorage.getItem(TOKEN_KEY)];
  if (stored === null) return linked ? useToken(linked) : join(false);
  let offered = linked === stored ? null : linked;
  const callbacks = {
    onReady() {
      // Otherwise a link from another player would take a player's own token away.
      if (offered) confirmSwitch(offered);
      offered = null;
    },
    onRefused: () => (offered ? useToken(offered) : join(true)),
    onLeave: () => useToken(null),
  };
  memberToken.set(stored);
  new PlayerScreen(main, callbacks, openView());
}

function confirmSwitch(token) {
  const effect = "This link is for another player. If you use it, only the teacher can give you your own place back.";
  confirmAction({ title: "Play as someone else?", effect, verb: "Use the link" }, () => useToken(token));
}

addEventListener("hashchange", route);
addEventListener("storage", ({ key }) => key === TOKEN_KEY && route());
route();
