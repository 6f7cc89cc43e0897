// The command that installs this venue's Python client (docs/bots/python.md).

import { WHEEL } from "../client/wheel.js";

/** Return the address of the client's wheel. Pass the `origin` of the venue if the reader's differs from the page's. */
export function wheelUrl(origin = new URL("..", import.meta.url)) {
  return new URL(`client/${WHEEL}`, origin).href;
}

/** Return the pip command. `origin` is as for `wheelUrl`. */
export function installCommand(origin) {
  return `pip install ${wheelUrl(origin)}`;
}
