// Short messages that appear over the page for a few seconds. Screen readers announce them, and taps pass through them.

import { el } from "./dom.js";
import { grouped } from "./format.js";

const SHOWN_MS = 6000;
const MAX_SHOWN = 3;

// A screen reader announces only changes to a live region that already exists.
const region = el("div", { id: "notices", "aria-live": "polite" });
document.head.append(el("link", { rel: "stylesheet", href: new URL("notices.css", import.meta.url) }));
document.body.append(region);

/** Show a message. `kind` is "info", "buy", "sell" or "error". */
export function announce(text, kind = "info") {
  const node = el(`p.${kind}`, text);
  region.append(node);
  while (region.children.length > MAX_SHOWN) region.firstChild.remove();
  setTimeout(() => node.remove(), SHOWN_MS);
}

/** Announce a fill of the member API, or its correction or bust. */
export function announceFill({ kind, side, quantity, symbol, price }) {
  const [verb, noun] = side === "buy" ? ["Bought", "purchase"] : ["Sold", "sale"];
  if (kind === "fill") announce(`${verb} ${grouped(quantity)} ${symbol} at ${grouped(price)}`, side);
  else if (kind === "bust") announce(`Your ${noun} of ${symbol} was busted, and no longer counts.`, "error");
  else announce(`Your ${noun} of ${symbol} was corrected to ${grouped(quantity)} at ${grouped(price)}.`, "error");
}
