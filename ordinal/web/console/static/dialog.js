// Modal dialogs, and the confirmation of an operator's command.

import { ApiError, randomId, send } from "./api.js";
import { el, patch } from "./dom.js";
import { field, form } from "./widgets.js";

/** Show a modal dialog, which Escape and any button with the value "close" remove. */
export function openDialog(title, ...children) {
  const dialog = el("dialog", { "aria-label": title }, el("h2", title), children);
  dialog.addEventListener("click", ({ target, detail }) => target.value === "close" && detail < 2 && dialog.close());
  // The second click of the double click that opened the dialog must not confirm it.
  dialog.addEventListener("click", (event) => event.detail > 1 && event.target.closest("button") && event.preventDefault());
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

export function closeButton(text) {
  return el("button.secondary", { type: "button", value: "close" }, text);
}

/**
 * Ask for a confirmation and a reason, and then run a command of the operator API.
 *
 * `run(values, call)` gets the values of the named `fields`, and returns what the dialog then shows.
 * `call(method, path, body)` adds the reason and an idempotency key, which stays the same until the outcome is known.
 * If the venue asks for `confirm`, a checkbox with the label `confirmation` appears, until another field is edited.
 */
export function confirmCommand({ title, effect, verb, isDangerous, confirmation = "", fields, hasReason = true, run }, onDone) {
  const reason = el("input", { name: "why", required: "", pattern: ".*\\S.*", maxlength: 200, autocomplete: "off" });
  const inputs = el("fieldset", fields, hasReason && field("Reason", reason, "wide"));
  const button = el(isDangerous ? "button.primary.danger" : "button.primary", verb);
  const problem = el("p.down", { role: "alert" });
  const consent = el("div.consent");
  inputs.addEventListener("input", () => patch(consent));
  const body = form(submit, el("p", effect), inputs, problem, consent, el("div.buttons", closeButton("Cancel"), button));
  const dialog = openDialog(title, body);
  const keys = new Map();
  let values;

  async function call(method, path, content = {}) {
    if (!keys.has(path)) keys.set(path, randomId());
    try {
      const text = JSON.stringify({ ...content, why: values.why });
      const createOnly = method === "PUT" && { "If-None-Match": "*" }; // the console never replaces an entity
      return await send(method, `admin/${path}`, text, { "Idempotency-Key": keys.get(path), ...createOnly });
    } catch (error) {
      if (error.isFinal) keys.delete(path);
      throw error;
    }
  }

  async function submit() {
    if (button.ariaDisabled === "true") return;
    const entered = [...new FormData(body)].map(([key, text]) => [key, String(text).trim()]);
    if (!inputs.disabled) values = Object.fromEntries(entered);
    [button.ariaDisabled, inputs.disabled] = ["true", true];
    patch(problem);
    try {
      showOutcome(await run(values, call));
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      inputs.disabled = !error.isFinal; // a retry must repeat the same request
      patch(problem, error.message, !error.isFinal && " The command may have run. A retry cannot run it twice.");
      if (confirmation && error.code === "confirmation_required") askForConsent(error.message.split("\n")[0]);
      patch(button, error.isFinal ? verb : "Retry");
      button.ariaDisabled = "false";
    }
    onDone();
  }

  function askForConsent(doubt) {
    patch(problem, `${doubt[0].toUpperCase()}${doubt.slice(1)}.`);
    patch(consent, el("label", el("input", { type: "checkbox", name: "confirm", required: "" }), confirmation));
  }

  function showOutcome(outcome) {
    const done = closeButton("Close");
    body.replaceWith(el("div.outcome", el("div", { role: "status" }, outcome), el("div.buttons", done)));
    if (!dialog.isConnected) document.body.append(dialog); // closed while it ran, but the outcome may have a secret
    if (!dialog.open) dialog.showModal();
    done.focus();
  }
}
