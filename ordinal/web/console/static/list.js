// A list that the venue searches and pages, so that the browser never loads more than one page.

import { attempt, poll } from "./api.js";
import { el, patch } from "./dom.js";
import { grouped } from "./format.js";
import { errorNotice, notice, onAction, onSearch, panel, scroller, searchBox } from "./widgets.js";

const PAGE_SIZE = 50;

/**
 * Return {node, body, refresh} of a panel. `load({search, offset, limit})` returns {total, content}.
 * The list is reloaded every `intervalMs`, if that is given. `extras` go in the panel's heading.
 */
export function pagedList(
  { name, title, searchLabel, search = "", load, intervalMs = null, extras = null, empty = null },
  signal,
) {
  const [input, body, footer] = [searchBox(searchLabel, search), scroller(notice("Loading…")), el("footer.pager")];
  let wanted = { search, offset: 0, limit: PAGE_SIZE };

  async function show() {
    const query = wanted;
    const { total, content } = await load(query);
    if (query !== wanted) return; // the user has moved on
    if (query.offset > 0 && query.offset >= total) return move({ offset: 0 });
    const nothing = query.search ? notice("No matches", `Nothing contains “${query.search}”.`) : empty;
    patch(body, total ? content : (nothing ?? notice(`No ${title.toLowerCase()}`)));
    const range = `${grouped(query.offset + 1)}–${grouped(Math.min(total, query.offset + PAGE_SIZE))}`;
    const hasNext = query.offset + PAGE_SIZE < total;
    patch(footer, total > PAGE_SIZE && pager(`${range} of ${grouped(total)}`, query.offset > 0, hasNext));
  }

  const showError = (error) => patch(body, errorNotice(error));
  const refresh = () => attempt(show, showError, signal);

  function move(change) {
    wanted = { ...wanted, ...change };
    body.scrollTop = 0;
    return refresh();
  }

  onSearch(input, (text) => move({ search: text, offset: 0 }));
  onAction(footer, {
    previous: () => move({ offset: Math.max(0, wanted.offset - PAGE_SIZE) }),
    next: () => move({ offset: wanted.offset + PAGE_SIZE }),
  });
  if (intervalMs) poll(show, showError, intervalMs, signal);
  else refresh();
  return { node: panel(`list.${name}`, title, [body, footer], el("div.tools", input, extras)), body, refresh };
}

/** The content of a list's footer. Its buttons have the actions `previous` and `next`. */
export function pager(text, hasPrevious, hasNext) {
  // Unlike `disabled`, this keeps the focus on the button at the last page.
  const button = (action, label, sign, isEnabled) =>
    el("button.secondary", { "data-action": action, "aria-label": label, "aria-disabled": String(!isEnabled) }, sign);
  return [
    el("span", { role: "status" }, text),
    button("previous", "Previous page", "‹", hasPrevious),
    button("next", "Next page", "›", hasNext),
  ];
}
