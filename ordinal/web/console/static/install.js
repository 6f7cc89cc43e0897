// The venue's address for programs, and the command that installs its Python client (docs/bots/python.md).

import { PUBLIC_URL, WHEEL } from "../client/wheel.js";

export { PUBLIC_URL };
export const VENUE_URL = PUBLIC_URL || new URL("..", import.meta.url).href.replace(/\/$/, "");
export const WHEEL_URL = `${VENUE_URL}/client/${WHEEL}`;
export const INSTALL_COMMAND = `pip install ${WHEEL_URL}`;
