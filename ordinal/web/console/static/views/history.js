// History: an instrument's book at a past time, or at the log position that a trace links to.

import { attempt, get } from "../api.js";
import { el, patch } from "../dom.js";
import { dateAndTime, grouped, toLabel } from "../format.js";
import { ladder } from "../ladder.js";
import { symbolInput } from "../symbols.js";
import { errorNotice, facts, field, form, notice, onAction, panel } from "../widgets.js";

const DEPTH = 14;
const STEPS_MS = { "−1 min": -60_000, "−1 s": -1000, "+1 s": 1000, "+1 min": 60_000, Latest: "" };
const SLIDER_STEP_MS = 1000;

export function showHistory(root, query, signal) {
  const [symbol, symbols] = symbolInput(query.get("symbol"), load, signal);
  const time = el("input", { type: "datetime-local", step: "0.001", max: "9999-01-01T00:00" });
  const slider = el("input", { type: "range", step: SLIDER_STEP_MS, disabled: "" });
  const [book, summary] = [el("div", notice("Choose an instrument")), el("div")];
  const steps = el(
    "div.steps",
    { role: "group", "aria-label": "Move in time" },
    Object.entries(STEPS_MS).map(stepButton),
  );
  // {time}, {position}, or {} for the latest book.
  let moment = Object.fromEntries([...query].filter(([name]) => name === "time" || name === "position"));
  let isLoading = false;
  let needsReload = false;
  const controls = [field("Symbol", symbol), symbols, field("Time (UTC)", time, "time"), el("button.primary", "Show")];
  root.append(
    el("section.panel.query", form(load, controls, steps, field("Move through the log", slider))),
    panel("past-book", "Order book", book),
    panel("summary", "Replay", [summary, el("p.hint", "Replayed from the nearest checkpoint.")]),
  );

  const showTime = (ms) => (time.value = new Date(ms).toISOString().slice(0, -1));
  const readTime = () => (time.value ? { time: new Date(`${time.value}Z`).toISOString() } : {});

  /** Show the book at a time in milliseconds, or the latest one for null. */
  function moveTo(ms) {
    if (ms !== null) showTime(ms);
    moment = ms === null ? {} : readTime();
    load();
  }

  time.addEventListener("change", () => (moment = readTime()));
  slider.addEventListener("input", () => showTime(slider.valueAsNumber));
  slider.addEventListener("change", () => moveTo(slider.value === slider.max ? null : slider.valueAsNumber));
  onAction(steps, { step: (ms) => moveTo(ms && time.value ? Date.parse(`${time.value}Z`) + Number(ms) : null) });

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
    const asked = moment;
    const wanted = { symbol: symbol.value.trim(), ...asked };
    history.replaceState(null, "", `#/history?${new URLSearchParams(wanted)}`);
    if (!book.querySelector("table")) patch(book, notice("Replaying the log…"));
    const past = await get("operator/book", { ...wanted, depth: DEPTH }, signal);
    if (needsReload) return;
    if (past.end_time && asked === moment) {
      const shown = Date.parse(asked.time ?? past.time ?? past.first_time);
      showTime(shown);
      placeSlider(slider, past, shown);
    }
    patch(book, ladder(past, DEPTH));
    patch(summary, describe(past));
  }

  function showError(error) {
    patch(book, errorNotice(error));
    patch(summary);
  }

  if (symbol.value) load();
}

function stepButton([text, ms]) {
  return el("button.secondary", { type: "button", "data-action": "step", value: ms }, text);
}

function placeSlider(slider, past, shownMs) {
  const [first, last] = [past.first_time, past.end_time].map((time) => Math.floor(Date.parse(time) / SLIDER_STEP_MS));
  const [min, max] = [first * SLIDER_STEP_MS, (last + 1) * SLIDER_STEP_MS];
  Object.assign(slider, { disabled: false, min, max, value: past.position === past.end ? max : shownMs });
  slider.ariaValueText = dateAndTime(new Date(shownMs).toISOString());
}

function describe({ symbol, status, partition, position, time, first_time, end_time }) {
  return [
    facts([
      ["Symbol", symbol],
      ["Status", toLabel(status)],
      ["Last record (UTC)", time && dateAndTime(time, 6)],
      ["Log position", `${grouped(position)} of ${partition}`],
    ]),
    facts([
      ["The log begins", first_time && dateAndTime(first_time)],
      ["Durable until", end_time && dateAndTime(end_time)],
    ]),
  ];
}
