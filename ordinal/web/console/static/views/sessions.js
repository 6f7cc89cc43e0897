// Sessions: every FIX session, the rejected logons and the garbled messages. Each links to its messages.

import { get } from "../api.js";
import { el, patch } from "../dom.js";
import { dateAndTime, grouped, toLabel } from "../format.js";
import { pagedList } from "../list.js";
import { notice, panel, scroller, status, table, viewLink } from "../widgets.js";

const SESSION_COLUMNS = [
  ["Session", (session) => messagesLink(session.name, session.name), "title"],
  ["State", sessionState, "aside"],
  ["Participant", (session) => session.participant],
  ["Purpose", (session) => toLabel(session.purpose)],
  ["Gateway", (session) => session.gateway],
  ["Next in", (session) => grouped(session.next_in), "number"],
  ["Next out", (session) => grouped(session.next_out), "number"],
  ["In flight", (session) => grouped(session.in_flight), "number"],
];
const LOGON_COLUMNS = [
  ["Session", (logon) => messagesLink(logon.session ?? "_unidentified", logon.session ?? "Unknown"), "title"],
  ["Latest (UTC)", (logon) => dateAndTime(logon.time), "aside.muted"],
  ["Count", (logon) => grouped(logon.count), "number"],
  ["Reason", (logon) => logon.reason, "text"],
];

function sessionState(session) {
  if (session.disabled) return status("idle", "Disabled");
  const connection = session.gateway ? "Connected" : "Not connected";
  const faults = [];
  if (session.is_overdue) faults.push(`unread for ${grouped(Math.floor(session.unread_ms / 60_000))} min`);
  if (session.rejected_reports) faults.push(`rejected ${grouped(session.rejected_reports)} of its reports`);
  if (faults.length) return status("warning", [connection, ...faults].join(", "));
  return status(session.gateway ? "ok" : "idle", connection);
}

export function showSessions(root, query, signal) {
  const [logons, garbled] = [0, 1].map(() => scroller(notice("Loading…")));
  const count = el("span.hint");

  async function load(page) {
    const { sessions, rejected_logons, garbled_messages, total, connected } = await get("operator/sessions", page, signal);
    patch(count, `${grouped(connected)} connected`);
    patch(logons, listRejects(rejected_logons, "No rejected logons", "A rejected Logon appears here with its reason."));
    patch(garbled, listRejects(garbled_messages, "No garbled messages", "An order with a wrong CheckSum would appear here."));
    return { total, content: table(SESSION_COLUMNS, sessions, "cards.even") };
  }

  const sessions = pagedList(
    {
      name: "session-list",
      title: "FIX sessions",
      searchLabel: "Search sessions",
      search: query.get("search") ?? "",
      empty: notice("No sessions", "No gateway is running."),
      extras: count,
      intervalMs: 1000,
      load,
    },
    signal,
  );
  root.append(sessions.node, panel("logons", "Rejected logons", logons), panel("garbled", "Garbled messages", garbled));
}

function listRejects(rejects, emptyTitle, emptyHint) {
  return rejects.length ? table(LOGON_COLUMNS, rejects, "cards") : notice(emptyTitle, emptyHint);
}

function messagesLink(session, text) {
  return viewLink("messages", { session }, el("b", text));
}
