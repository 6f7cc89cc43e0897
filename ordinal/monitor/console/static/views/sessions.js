// Sessions: every FIX session, and the rejected logons.

import { get, poll } from "../api.js";
import { el, patch } from "../dom.js";
import { dateAndTime, grouped, toLabel } from "../format.js";
import { errorNotice, notice, panel, scroller, status, table } from "../widgets.js";

const SESSION_COLUMNS = [
  ["Session", (session) => el("b", session.name), "title"],
  ["State", sessionState, "aside"],
  ["Participant", (session) => session.participant],
  ["Purpose", (session) => toLabel(session.purpose)],
  ["Gateway", (session) => session.gateway],
  ["Next in", (session) => grouped(session.next_in), "number"],
  ["Next out", (session) => grouped(session.next_out), "number"],
  ["In flight", (session) => grouped(session.in_flight), "number"],
];
const LOGON_COLUMNS = [
  ["Session", (logon) => el("b", logon.session ?? "Unknown"), "title"],
  ["Latest (UTC)", (logon) => dateAndTime(logon.time), "aside.muted"],
  ["Count", (logon) => grouped(logon.count), "number"],
  ["Reason", (logon) => logon.reason, "text"],
];

function sessionState(session) {
  if (session.disabled) return status("idle", "Disabled");
  return session.gateway ? status("ok", "Connected") : status("idle", "Not connected");
}

export function showSessions(root, _query, signal) {
  const [sessions, logons, count] = [scroller(notice("Loading…")), scroller(notice("Loading…")), el("span.hint")];
  root.append(panel("session-list", "FIX sessions", sessions, count), panel("logons", "Rejected logons", logons));

  async function refresh() {
    const { sessions: rows, rejected_logons: rejected } = await get("operator/sessions", {}, signal);
    patch(count, `${rows.filter((row) => row.gateway).length} of ${rows.length} connected`);
    patch(
      sessions,
      rows.length ? table(SESSION_COLUMNS, rows, "cards.even") : notice("No sessions", "No gateway is running."),
    );
    patch(
      logons,
      rejected.length
        ? table(LOGON_COLUMNS, rejected, "cards")
        : notice("No rejected logons", "A rejected Logon appears here with its reason."),
    );
  }

  poll(refresh, (error) => [sessions, logons].forEach((part) => patch(part, errorNotice(error))), 1000, signal);
}
