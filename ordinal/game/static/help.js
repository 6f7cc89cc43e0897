// The rules in three lines, and what a player needs to write a bot.

import { memberToken } from "../api.js";
import { closeButton, openDialog } from "../dialog.js";
import { el } from "../dom.js";
import { INSTALL_COMMAND, VENUE_URL } from "../install.js";
import { actionButton, onAction } from "../widgets.js";
import { confirmAction, copyable, playerName } from "./parts.js";

export function howToPlay() {
  return el(
    "ul.how-to-play",
    el("li", el("b.up", "Buy"), " if you think that the true value is above the price."),
    el("li", el("b.sell-word", "Sell"), " if you think that it is below. You need not own any."),
    el("li", "When the clock stops, each contract pays its true value. The highest profit (PnL) wins."),
  );
}

function writeBot(token) {
  return `from ordinal import Client

TOKEN = "${token}"
with Client("${VENUE_URL}", TOKEN) as client:
    print(client.list_news())
    # Each round has new symbols.
    for it in client.list_instruments():
        if it.status == "continuous":
            print(client.get_book(it.symbol).asks)
            print(client.buy(it.symbol, 1, it.tick))`;
}

export function openHelp({ score }, onLeave) {
  const token = memberToken.get();
  const ownPrice = "An order at your own price waits until someone takes it. Tap it to cancel it.";
  const bot = el(
    "details",
    el("summary", "Trade with a bot"),
    el("p", "A bot with your token trades as you. Keep the token to yourself."),
    copyable("Your token", token),
    copyable("Install the client", INSTALL_COMMAND),
    copyable("A first bot, in Python", writeBot(token)),
  );
  const buttons = el("div.buttons.apart", actionButton("leave", "Sign out"), closeButton("Close"));
  const dialog = openDialog("How to play", el("div.sheet", howToPlay(), el("p.muted", ownPrice), bot, buttons));
  const effect = [
    "This device forgets ",
    playerName(score.name),
    ". To come back, you need a new link from the teacher.",
  ];
  onAction(dialog, {
    leave() {
      dialog.close();
      confirmAction({ title: "Sign out?", effect, verb: "Sign out" }, onLeave);
    },
  });
}
