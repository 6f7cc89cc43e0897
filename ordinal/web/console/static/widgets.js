// Elements that several views share.

import { el } from "./dom.js";
import { grouped, toLabel } from "./format.js";
import { tidyDecimal } from "./numbers.js";

export const HEALTH_SEVERITIES = { ok: "ok", degraded: "warning", failed: "error", down: "error" };
const MARKS = { ok: "●", warning: "▲", error: "■", idle: "○" };
const TYPING_PAUSE_MS = 200;

/** A titled panel. `extras` go at the right of its heading. */
export function panel(name, title, body, ...extras) {
  return el(`section.panel.${name}`, { "aria-label": title }, el("header", el("h2", title), extras), body);
}

/** A scrolling area that the keyboard can reach. */
export function scroller(...children) {
  return el("div.scroll", { tabindex: 0 }, children);
}

/** A shape for a severity (ok, warning, error or idle), so that colour is not the only signal. */
export function mark(severity) {
  return el(`span.mark.${severity}`, { "aria-hidden": "true" }, MARKS[severity]);
}

export function status(severity, text) {
  return el("span.status", mark(severity), text);
}

export function healthStatus(health) {
  return status(HEALTH_SEVERITIES[health], health === "ok" ? "Healthy" : toLabel(health));
}

/** An instrument's trading phase. */
export function phaseStatus(phase) {
  if (phase === "continuous") return status("ok", "Trading");
  return status({ halted: "error", closed: "idle", delisted: "idle" }[phase] ?? "warning", toLabel(phase));
}

export function sideText(side) {
  return el(side === "buy" ? "span.up" : "span.down", toLabel(side));
}

/** Decimal text, which is red if it is negative. */
export function amount(text) {
  return text == null ? null : el(text.startsWith("-") ? "span.down" : "span", grouped(text).replace("-", "−"));
}

/** A gain or loss, with its sign. */
export function profit(text) {
  return Number(text) > 0 ? el("span.up", `+${grouped(text)}`) : amount(text);
}

/** An empty, loading or error state. */
export function notice(title, detail) {
  return el("div.notice", { role: "status" }, el("strong", title), detail && el("p", detail));
}

export function errorNotice(error) {
  return notice(error.status === 0 ? "Disconnected" : "No result", error.message);
}

/**
 * A table. A column is [heading, row => content, classes]. If `kind` is "cards", a phone shows each row as a card,
 * without the cells that are empty or have the class "minor". `keyOf` returns a row's key for `patch`.
 */
export function table(columns, rows, kind = "", keyOf = (_row) => null) {
  const cell = (heading, content, classes = "") =>
    el(`td.${classes}.${content == null ? "minor" : ""}`, { "data-label": heading }, content ?? "–");
  const cells = (row) => columns.map(([heading, content, classes]) => cell(heading, content(row), classes));
  return el(
    `table.${kind}`,
    el(
      "thead",
      el(
        "tr",
        columns.map(([heading, , classes = ""]) => el(`th.${classes}`, { scope: "col" }, heading)),
      ),
    ),
    el(
      "tbody",
      rows.map((row) => el("tr", { "data-key": keyOf(row) }, cells(row))),
    ),
  );
}

/** A list of [term, value] pairs. */
export function facts(pairs) {
  return el(
    "dl.facts",
    pairs.map(([term, value]) => el("div", el("dt", term), el("dd", value ?? "–"))),
  );
}

export function field(label, input, classes = "") {
  return el(`label.field.${classes}`, el("span", label), input);
}

/** An input for names and numbers, which the browser must not correct. */
export function textInput(attributes) {
  return el("input", { spellcheck: "false", autocapitalize: "off", autocomplete: "off", ...attributes });
}

/** A drop-down list of {value: text}. */
export function select(name, options) {
  return el(
    "select",
    { name },
    Object.entries(options).map(([value, text]) => el("option", { value }, text)),
  );
}

export function searchBox(label, value) {
  return textInput({ type: "search", value, maxlength: 128, placeholder: label, "aria-label": label });
}

/** Call `search` with an input's text when the user pauses. */
export function onSearch(input, search) {
  let timer;
  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(() => search(input.value.trim()), TYPING_PAUSE_MS);
  });
}

/** A button for `onAction`. Screen readers also announce its `subject`, such as the symbol of its row. */
export function actionButton(action, text, subject = "") {
  const label = subject && `${text} ${subject}`;
  return el(
    "button.secondary",
    { type: "button", "data-action": action, value: subject, "aria-label": label || null },
    text,
  );
}

/** Call `handlers[action](subject)` for the buttons in `parent`, which `patch` may reuse for other rows. */
export function onAction(parent, handlers) {
  // A held Enter would repeat an order, or cancel each row that moves up to the focused button.
  parent.addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
  parent.addEventListener("click", ({ target, detail }) => {
    const button = target.closest("[data-action]");
    // The second click of a double click may land on a row that has just moved up.
    if (!button || button.ariaDisabled === "true" || (detail > 1 && button.closest("tr"))) return;
    handlers[button.dataset.action]?.(button.value);
  });
}

/** Let the up and down arrows move the focus between the buttons in `parent`, of which Tab reaches only one. */
export function moveWithArrows(parent) {
  parent.addEventListener("keydown", (event) => {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    const buttons = [...parent.querySelectorAll("button")];
    if (!step || !buttons.length) return;
    event.preventDefault();
    buttons[buttons.indexOf(event.target) + step]?.focus();
  });
}

/** Return a link to a view. */
export function viewLink(view, query, ...children) {
  return el("a", { href: `#/${view}?${new URLSearchParams(query)}` }, children);
}

/** A form that calls `submit` instead of loading a page. It rewrites a decimal input such as "9,5" as "9.5". */
export function form(submit, ...children) {
  const node = el("form", children);
  const tidy = (input) => input.inputMode === "decimal" && (input.value = tidyDecimal(input.value, input.dataset.step));
  node.addEventListener("change", ({ target }) => tidy(target));
  // On some phones, a tap on a button leaves the focus in the input, which then has not changed yet.
  node.addEventListener("click", ({ target }) => target.closest("button") && [...node.elements].forEach(tidy));
  node.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
  });
  return node;
}

/** The offer to list the `omitted` settled contracts too, if there are any. Its action is `showSettled`. */
export function settledOffer(omitted) {
  return omitted > 0 && el("div.settled-offer", actionButton("showSettled", `Show ${grouped(omitted)} more settled`));
}
