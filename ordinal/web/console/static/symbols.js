// An input for a symbol, with suggestions from the venue.

import { attempt, get } from "./api.js";
import { el, patch } from "./dom.js";
import { onSearch, textInput } from "./widgets.js";

const SUGGESTIONS = 20;

/** Return the input and its list of suggestions. If it starts empty, it gets the busiest symbol and calls `onDefault`. */
export function symbolInput(value, onDefault, signal) {
  const input = textInput({ value, list: "symbols", required: "", maxlength: 64 });
  const list = el("datalist", { id: "symbols" });

  async function suggest(search) {
    const { instruments } = await get("operator/instruments", { search, limit: SUGGESTIONS }, signal);
    patch(
      list,
      instruments.map(({ symbol }) => el("option", { value: symbol })),
    );
    return instruments;
  }

  async function chooseDefault() {
    const listed = await suggest("");
    if (input.value) return;
    // A venue without market data has no busiest instrument.
    const busiest = await get("instruments", { sort: "trades", settled: "recent", limit: 1 }, signal).catch(() => null);
    const first = busiest?.instruments[0] ?? listed[0];
    if (input.value || !first || signal.aborted) return;
    input.value = first.symbol;
    if (document.activeElement === input) input.select(); // so that typing replaces it
    onDefault();
  }

  onSearch(input, (search) =>
    attempt(
      () => suggest(search),
      () => {},
      signal,
    ),
  );
  attempt(chooseDefault, () => {}, signal);
  return [input, list];
}
