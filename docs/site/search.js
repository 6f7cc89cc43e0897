// Ranks the site's search results with MiniSearch. docs/generators/site.py appends this file to that library, and puts
// both in place of Zensical's search worker, whose messages it answers. The search dialog is still Zensical's.
//
// Zensical's own worker needs every word of a query as it is spelled, and prefers any title with one of them. So a
// question finds nothing, and `round_price` finds the titles that contain "price".

const [SET_UP, READY, QUERY, RESULT] = [0, 1, 2, 3];
const [PAGE_SIZE, MAX_RESULTS] = [10, 200];
const MARKUP_OR_WORD = /<[^>]*>|&\w+;|([\p{L}\p{N}_]+)/gu;

const STOP_WORDS = new Set(
  "a an and are at be by can do does for from how i in is it me my of on or the to what where why with".split(" "),
);

// What a newcomer may type, and the term that the headings use. Both are searched for. The entries apply in turn.
// Put a term of the field in the pages first, and here only if it still ranks badly.
const TERMS = [
  [/\b(api|access) keys?\b/, "token"],
  [/\b(user|customer)s?\b(?! (partition|stream))/, "member"],
  [/\b(stock|share|ticker|coin|product)s?\b/, "instrument"],
  [/\b(place|submit|send|create)\b(?=.* order)/, "enter"],
  [/\b(create|register)\b/, "add"],
  [/\badd (an? )?instrument/, "list an instrument"],
  [/\badd (an? )?account|\bsign.?up\b/, "add a member"],
  [/\bedit\b(?=.* order)/, "replace"],
  [/\blog ?in\b/, "logon"],
  [/\b(forgot|forgotten|lost|reset)\b(?=.* password)/, "change"],
  [/\bredundancy\b/, "high availability"],
  [/\brate.limit\w*/, "throttling"],
  [/\b(pause|suspend)\b/, "halt"],
  [/\b(undo|reverse|cancel)\b(?=.* trade\b)/, "bust"],
  [/\bquickfix (for )?java\b/, "quickfix/j"],
  [/\bssl\b/, "tls"],
];

// These pages are for maintainers and auditors, or only point to other pages.
const MINOR_PAGES = /\/(internals\/|repository\/(?!SECURITY)|decisions\/|performance\.|records\.|index\.html#)/;
// A guide comes before a reference that matches as well.
const GENERATED_PAGES = /\/reference\/(http\/|python\/|cli\.|messages\.)/;

const OPTIONS = {
  boost: { title: 4, path: 2 },
  bm25: { k: 1.2, b: 0.3, d: 0.5 }, // a low `b` keeps the long tables of the reference from ranking last
  processTerm: (word) => STOP_WORDS.has(word) ? null : stem(word),
  prefix: (_term, position, terms) => position === terms.length - 1, // the reader may still be typing it
  weights: { prefix: 0.2, fuzzy: 0.2 },
};

let sections, index;
const termsByWord = new Map(); // the pages have far fewer different words than words

/** Return a word in lower case and without its ending, so that "cancelled" finds "canceling". Names stay whole. */
function stem(word) {
  const lower = word.toLowerCase();
  if (/[\d_]/.test(lower) || ["news", "https"].includes(lower)) return lower;
  return lower
    .replace(/(?<=..)ies$/, "y")
    .replace(/(?<=.[^su])s$/, "")
    .replace(/(?<=...)(ing|ed|e|ment|(?<=w)al|(?<=l)ation)$/, "")
    .replace(/(?<=..)([lnpt])\1$/, "$1");
}

function listWords(html) {
  return [...html.matchAll(MARKUP_OR_WORD)].filter((found) => found[1]);
}

/** Return the terms under which a word is indexed. `max_price` is also found by "max price". */
function listTerms(word) {
  if (!termsByWord.has(word)) {
    const parts = [...new Set([word, ...word.split("_")])];
    termsByWord.set(word, parts.filter((it) => it && !STOP_WORDS.has(it.toLowerCase())).map(stem));
  }
  return termsByWord.get(word);
}

function buildIndex() {
  index = new MiniSearch({
    fields: ["title", "path", "text"],
    tokenize: (html) => listWords(html).map((found) => found[0]),
    processTerm: listTerms,
  });
  index.addAll(sections.map(({ title, path, text }, id) => ({ id, title, path: path?.join(" "), text })));
}

/** Return the terms of a text in their order, between spaces. */
function normalize(html) {
  const words = listWords(html).map(([word]) => word.toLowerCase());
  return ` ${words.filter((word) => !STOP_WORDS.has(word)).map(stem).join(" ")} `;
}

/** Return the factor for a section's score. MiniSearch knows neither the kind of page nor the order of words. */
function weigh(section, phrase) {
  const kind = MINOR_PAGES.test(section.location) ? 0.4 : GENERATED_PAGES.test(section.location) ? 0.6 : 1;
  if (normalize(section.title) === phrase) return 4 * kind;
  section.terms ??= normalize(`${section.title} ${section.text}`);
  return section.terms.includes(phrase) ? 2.5 * kind : kind;
}

/** Return the sections that match a query. The best has the score `top`. */
function rank(query, tolerance, top) {
  const results = index.search(query, { ...OPTIONS, ...tolerance }).slice(0, MAX_RESULTS);
  const phrase = normalize(query);
  const scores = results.map(({ id, score }) => score * weigh(sections[id], phrase));
  const best = Math.max(...scores);
  return results.map((result, at) => ({ ...result, score: top * scores[at] / best }));
}

/** Return the results for a query and its translation, the best first. Allow typos and missing words only if needed. */
function search(input) {
  const typed = input.toLowerCase();
  const translated = TERMS.reduce((text, [pattern, term]) => text.replace(pattern, term), typed);
  for (const tolerance of [{ combineWith: "AND" }, { combineWith: "AND", fuzzy: 0.25 }, { combineWith: "OR" }]) {
    const results = [...rank(translated, tolerance, 1), ...(translated === typed ? [] : rank(typed, tolerance, 0.7))];
    results.sort((first, second) => second.score - first.score);
    if (results.length > 0) return results.filter(({ id }, at) => results.findIndex((it) => it.id === id) === at);
  }
  return [];
}

/** Return a result as the dialog expects it, with the offsets of the words to highlight. */
function present({ id, terms }, section) {
  const matches = ["title", "text"].map((field) => {
    const ranges = listWords(section[field])
      .filter(([word]) => listTerms(word).some((term) => terms.includes(term)))
      .map(({ index, 0: word }) => ({ start: index, end: index + word.length, value: word.length }));
    return { field, value: { highlight: { ranges } } };
  });
  return { id, matches };
}

self.onmessage = ({ data: message }) => {
  if (message.type === SET_UP) {
    sections = message.data.items;
    self.postMessage({ type: READY });
  } else if (message.type === QUERY) {
    const { input, page: { from } = { from: 0 } } = message.data;
    if (input && !index) buildIndex(); // every page starts this worker, and most readers do not search
    const results = input ? search(input) : [];
    const end = from + PAGE_SIZE;
    const pagination = {
      total: results.length,
      prev: from > 0 ? { from: from - PAGE_SIZE } : undefined,
      next: end < results.length ? { from: end } : undefined,
    };
    const items = results.slice(from, end).map((result) => present(result, sections[result.id]));
    self.postMessage({ type: RESULT, data: { items, pagination } });
  }
};
