// History: an instrument's book at a past log position.

import { attempt, get } from "../api.js";
import { el, patch } from "../dom.js";
import { dateAndTime, grouped, toLabel } from "../format.js";
import { ladder } from "../ladder.js";
import { errorNotice, facts, field, form, notice, panel } from "../widgets.js";

const DEPTH = 14;

export function showHistory(root, query, signal) {
  const symbol = el("input", { value: query.get("symbol"), list: "symbols", required: "", spellcheck: "false" });
  const position = el("input", { value: query.get("position"), type: "number", min: 0, placeholder: "Latest" });
  const slider = el("input", { type: "range", min: 0, max: 0, disabled: "" });
  const [symbols, book, summary] = [el("datalist", { id: "symbols" }), el("div"), el("div")];
  let isLoading = false;
  let needsReload = false;
  root.append(
    el(
      "section.panel.query",
      form(
        load,
        field("Symbol", symbol),
        symbols,
        field("Log position", position),
        el("button.primary", "Show"),
        field("Move through the log", slider),
      ),
    ),
    panel("past-book", "Order book", book),
    panel("summary", "Replay", [
      summary,
      el("p.hint", "Replayed from the nearest checkpoint. The book reflects every record before the position."),
    ]),
  );
  patch(book, notice("Choose an instrument", "Leave the position empty for the latest settled book."));
  slider.addEventListener("input", () => (position.value = slider.value));
  slider.addEventListener("change", load);

  /** Run one query at a time, because each costs the venue a process. */
  async function load() {
    needsReload = true;
    if (isLoading) return;
    isLoading = true;
    book.classList.add("outdated");
    while (needsReload && !signal.aborted) {
      needsReload = false;
      await attempt(loadBook, showError, signal);
    }
    book.classList.remove("outdated");
    isLoading = false;
  }

  async function loadBook() {
    const wanted = { symbol: symbol.value.trim(), ...(position.value && { position: position.value }) };
    history.replaceState(null, "", `#/history?${new URLSearchParams(wanted)}`);
    if (!book.querySelector("table")) patch(book, notice("Replaying the log…"));
    const past = await get("operator/book", { ...wanted, depth: DEPTH }, signal);
    if (needsReload) return;
    Object.assign(slider, { disabled: false, max: past.end, value: past.position });
    patch(book, ladder(past, DEPTH));
    patch(summary, describe(past));
  }

  function showError(error) {
    patch(book, errorNotice(error));
    patch(summary);
  }

  async function suggestSymbols() {
    const { instruments } = await get("instruments", {}, signal);
    patch(
      symbols,
      instruments.map((instrument) => el("option", { value: instrument.symbol })),
    );
    if (symbol.value || !instruments.length) return;
    symbol.value = (instruments.find(({ bid, ask }) => bid || ask) ?? instruments[0]).symbol;
    load();
  }

  if (symbol.value) load();
  attempt(suggestSymbols, () => {}, signal); // without market data, the user types the symbol
}

function describe({ symbol, status, partition, position, end, time }) {
  return facts([
    ["Symbol", symbol],
    ["Status", toLabel(status)],
    ["Partition", partition],
    ["Log position", grouped(position)],
    ["Settled end", grouped(end)],
    ["Time (UTC)", time && dateAndTime(time, 6)],
  ]);
}
