// The form for joining. A QR code's link has the code, which leaves only the name.

import { ApiError, randomId, sendUntilAnswered, storageKey } from "../api.js";
import { el, patch } from "../dom.js";
import { PUBLIC_URL } from "../install.js";
import { field, form, textInput } from "../widgets.js";
import { LiveGame } from "./live.js";
import { centred, readCode, sentence } from "./parts.js";

// It is kept until the token arrives, so that a lost reply does not cost the player its name.
const RETRY_KEY = storageKey("ordinal-join-key");
const CHECK_NETWORK = "Check that you are on the same network as the teacher.";
const SIGNED_OUT =
  "You are no longer in the game on this device. " +
  "It may be a new game, or the teacher has removed you or given you a new link.";

/** Show the form in `root`, and call `onJoined` with the new player's token. */
export function showJoining(root, wasRefused, onJoined, signal) {
  const code = textInput({
    name: "code",
    required: "",
    value: readCode(),
    autocapitalize: "characters",
    autocorrect: "off",
  });
  const name = textInput({ name: "name", required: "", dir: "auto", autocapitalize: "words", enterkeyhint: "go" });
  const [title, state, problem] = [el("h1", "Join the game"), el("p.callout"), el("p.down", { role: "alert" })];
  const button = el("button.primary", "Join");
  let wasOpen;
  const live = new LiveGame("game", render, signal);
  // Whoever has just scanned a code expects a new game.
  const note = wasRefused && !readCode() && el("p.muted", SIGNED_OUT);
  const fields = [field("Code", code, "code"), field("Your name, which everyone will see", name)];
  root.replaceChildren(centred(title, note, state, form(submit, fields, problem, button)));
  (code.value ? name : code).focus();

  function render() {
    const { game, error } = live;
    if (game) patch(title, game.title);
    if (game && game.is_joining_open !== wasOpen) patch(problem); // it may say that joining is closed
    wasOpen = game?.is_joining_open;
    if (error) patch(state, `The game does not respond. ${PUBLIC_URL ? "Ask the teacher." : CHECK_NETWORK}`);
    else patch(state, game?.is_joining_open === false && "Joining is closed. Ask the teacher to open it.");
  }

  async function submit() {
    if (button.ariaDisabled === "true") return;
    button.ariaDisabled = "true";
    patch(problem);
    const retry_key = localStorage.getItem(RETRY_KEY) ?? randomId() + randomId();
    localStorage.setItem(RETRY_KEY, retry_key);
    try {
      const body = JSON.stringify({ code: code.value, name: name.value.trim(), retry_key });
      const { token } = await sendUntilAnswered("POST", "join", body);
      localStorage.removeItem(RETRY_KEY);
      history.replaceState(null, "", location.pathname);
      onJoined(token);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      patch(problem, sentence(error));
      button.ariaDisabled = "false";
    }
  }
}
