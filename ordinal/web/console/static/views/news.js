// News: the operator's items for all and for the signed-in member. A new one is announced in every view.

import { attempt, get, memberToken, poll, storageKey } from "../api.js";
import { moment } from "../contract.js";
import { el, patch } from "../dom.js";
import { announce } from "../notices.js";
import { errorNotice, notice, panel, status } from "../widgets.js";

const POLL_MS = 2000; // a member's event stream prompts a request at once
const ANNOUNCED_ITEMS = 3;

/** A list of items. `describe` returns what follows an item's time. */
export function newsList(items, describe) {
  const article = (item) =>
    el(
      "article.news-item",
      { "data-key": item.id },
      el("h3", { dir: "auto" }, item.headline),
      el("div.hint", moment(item.time), describe(item)),
      item.text && el("p", { dir: "auto" }, item.text),
    );
  return items.length ? items.map(article) : notice("No news");
}

/** Run `load` repeatedly, after a sign-in, and whenever the member's event stream has an item. */
function follow(load, onError, signal) {
  for (const name of ["news", "tokenchange", "userchange"])
    addEventListener(name, () => attempt(load, onError, signal), { signal });
  poll(load, onError, POLL_MS, signal);
}

export function showNews(root, _query, signal) {
  const list = el("div", notice("Loading…"));
  const describe = (item) => item.private && status("warning", "Private");
  const load = async () => {
    const { news, incomplete } = await get("news", {}, signal);
    const older = incomplete && notice("Older news is not shown");
    patch(list, (news.length > 0 || !incomplete) && newsList(news, describe), older);
  };
  root.append(panel("news", "Latest news", list));
  follow(load, (error) => patch(list, errorNotice(error)), signal);
}

/** Show the item about a data loss above every view, until the member dismisses it in this browser. */
function showDataLoss(item) {
  const banner = document.getElementById("data-loss");
  const key = storageKey("dismissed-data-loss");
  banner.hidden = !item || localStorage.getItem(key) === item.id;
  if (banner.hidden) return;
  patch(banner.querySelector("span"), el("strong", "Data loss, ", moment(item.time), ". "), item.text);
  banner.querySelector("button").onclick = () => {
    localStorage.setItem(key, item.id);
    banner.hidden = true;
  };
}

/** Announce new items, and show `link` once there is any. */
export function watchNews(link, signal) {
  let seen = { token: undefined, ids: new Set() };

  async function check() {
    const token = memberToken.get();
    const { news, data_loss } = await get("news", { limit: ANNOUNCED_ITEMS }, signal);
    if (token !== memberToken.get()) return;
    link.hidden = !news.length;
    showDataLoss(token ? data_loss : undefined);
    const isFirst = seen.token !== token;
    if (isFirst) seen = { token, ids: new Set() };
    for (const { id, headline, private: isPrivate } of news.toReversed()) {
      if (!isFirst && !seen.ids.has(id)) announce(`${isPrivate ? "Private news" : "News"}: ${headline}`);
      seen.ids.add(id);
    }
  }

  follow(check, () => {}, signal);
}
