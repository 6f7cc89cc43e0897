// Elements that several views share.

import { el } from "./dom.js";
import { toLabel } from "./format.js";

export const HEALTH_SEVERITIES = { ok: "ok", degraded: "warning", failed: "error", down: "error" };
const MARKS = { ok: "●", warning: "▲", error: "■", idle: "○" };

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

/** An empty, loading or error state. */
export function notice(title, detail) {
  return el("div.notice", { role: "status" }, el("strong", title), detail && el("p", detail));
}

export function errorNotice(error) {
  return notice(error.status === 0 ? "Disconnected" : "No result", error.message);
}

/**
 * A table. A column is [heading, row => content, classes]. If `kind` is "cards", a phone shows each row as a card,
 * without the cells that are empty or have the class "minor".
 */
export function table(columns, rows, kind = "") {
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
      rows.map((row) => el("tr", cells(row))),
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

export function field(label, input) {
  return el("label.field", el("span", label), input);
}

/** A form that calls `submit` instead of loading a page. */
export function form(submit, ...children) {
  const node = el("form", children);
  node.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
  });
  return node;
}
