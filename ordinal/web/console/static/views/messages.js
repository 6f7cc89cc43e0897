// Messages: the FIX message log of one session, newest first.

import { get } from "../api.js";
import { el, patch } from "../dom.js";
import { dateAndTime } from "../format.js";
import { pagedList } from "../list.js";
import { actionButton, notice, onAction, table, viewLink } from "../widgets.js";

const DIRECTIONS = { in: "From client", out: "To client", event: "Event" };
const COLUMNS = [
  ["Message", (entry) => el("b", entry.kind === "event" ? "–" : entry.text.split(" ")[0]), "title"],
  ["Direction", (entry) => DIRECTIONS[entry.kind], "aside"],
  ["Time (UTC)", (entry) => dateAndTime(entry.time, 3), "muted.wide"],
  ["Fields", describeFields, "text"],
];

export function showMessages(root, query, signal) {
  const session = query.get("session") ?? "_unidentified";
  const gaps = el("span");

  async function load(page) {
    const { messages, total, notes } = await get("operator/messages", { session, ...page }, signal);
    patch(gaps, notes.map((note) => `Note: ${note}. `));
    return { total, content: table(COLUMNS, messages, "cards") };
  }

  // Each load costs the venue a process, so the list is not polled.
  const list = pagedList(
    {
      name: "message-log",
      title: `FIX messages of ${session}`,
      searchLabel: "Search messages",
      empty: notice("No messages", "The gateways on this node have logged no message of this session."),
      extras: [actionButton("refresh", "Refresh"), viewLink("sessions", {}, "All sessions")],
      load,
    },
    signal,
  );
  onAction(list.node, { refresh: list.refresh });
  const hint = "Search for text as it was sent, a field such as ClOrdID=7, or a message name such as Logon.";
  root.append(list.node, el("p.hint", gaps, hint));
}

function describeFields({ kind, text }) {
  if (kind === "event") return text;
  // Quoted values are matched too, so that a member's text cannot pass for a field name.
  const parts = text.slice(text.indexOf(" ") + 1).split(/("(?:\\.|[^"\\])*"|(?<=^| )\w+\(\d+\)=)/);
  return parts.map((part, index) => (index % 2 && part.endsWith("=") ? el("span.muted", part) : part));
}
