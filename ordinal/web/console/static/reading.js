// A click must not act on something that changed before the user could read it (decision 166).

import { announce } from "./notices.js";

/** The time that a user needs to notice a change and to hold back a click. */
export const READ_MS = 1000;
/** After an order, its button stays locked for this long, even if the venue answers sooner. */
export const DOUBLE_CLICK_MS = 600;
const ROW_BUTTONS = "tr [data-action], button.instrument";
export const TOLERANCE_PX = 8; // a column may change its width a little with every update

/** Disable each button of a list in `root` for READ_MS after it has moved, changed, or taken the place of another. */
export function guardRowButtons(root) {
  let places = new Map();
  let disturbedAt = -Infinity;
  let pressed = null;
  let timer;
  /** By button: since when it is disabled, and whether it has another action or subject than before. */
  const disabled = new Map();

  function check() {
    const now = performance.now();
    const before = places;
    places = new Map([...root.querySelectorAll(ROW_BUTTONS)].map((button) => [button, locate(button)]));
    if ([...before.keys()].some((button) => !places.has(button))) disturbedAt = now;
    for (const [button, place] of places) {
      if (!before.has(button)) continue;
      const isChanged = place.subject !== before.get(button).subject;
      if (!isChanged && !hasMoved(before.get(button), place, before.size !== places.size)) continue;
      disabled.set(button, { since: now, isChanged: isChanged || disabled.get(button)?.isChanged });
      disturbedAt = now;
    }
    for (const button of places.keys()) {
      if (!before.has(button) && now - disturbedAt < READ_MS) disabled.set(button, { since: now, isChanged: false });
    }
    for (const [button, { since }] of disabled) {
      if (now - since >= READ_MS || !places.has(button)) enable(button);
      else if (button.ariaDisabled !== "true") button.ariaDisabled = "true"; // `patch` removes the attribute
    }
    clearTimeout(timer);
    if (disabled.size) timer = setTimeout(check, READ_MS / 10);
  }

  function enable(button) {
    disabled.delete(button);
    button.ariaDisabled = null;
  }

  function onClick(event) {
    const button = event.target.closest(ROW_BUTTONS);
    if (!disabled.has(button)) return;
    // The keyboard's focus has moved with the button.
    if (event.detail === 0 && !disabled.get(button).isChanged) return enable(button);
    event.stopPropagation();
    if (event.detail < 2) explainMove();
  }

  const explainMove = () =>
    announce("Nothing was sent: the list changed just before your click. Check the row.", "error");
  new MutationObserver(check).observe(root, { subtree: true, childList: true, characterData: true, attributes: true });
  root.addEventListener("click", onClick, { capture: true });
  root.addEventListener("pointerdown", ({ target }) => (pressed = target.closest(ROW_BUTTONS)));
  root.addEventListener("pointerup", ({ target }) => {
    // If a button moves away while it is pressed, it gets no click.
    if (pressed && !pressed.contains(target) && (disabled.has(pressed) || !pressed.isConnected)) explainMove();
    pressed = null;
  });
  addEventListener("hashchange", () => (disturbedAt = -Infinity)); // the user has asked for another view
}

/** Return what a button does, its place on the screen, and its place in the layout, which scrolling leaves alone. */
function locate(button) {
  const { x, y } = button.getBoundingClientRect();
  const layout = { x: 0, y: 0 };
  for (let node = button; node; node = node.offsetParent) {
    layout.x += node.offsetLeft;
    layout.y += node.offsetTop;
  }
  return { subject: [button.dataset.action, button.dataset.id, button.value].join(), screen: { x, y }, layout };
}

/** A list that is scrolled to its end also moves when it gets shorter, although its layout stays the same. */
function hasMoved(before, after, isResized) {
  const differs = (name) => Math.hypot(after[name].x - before[name].x, after[name].y - before[name].y) > TOLERANCE_PX;
  return differs("layout") || (isResized && differs("screen"));
}
