// What the type check of the console and the game cannot infer from their modules (deno.jsonc).

/** The chart library, which each page loads with a script element. */
// deno-lint-ignore no-explicit-any
declare const uPlot: any;

interface WindowEventMap {
  news: CustomEvent;
  unauthorized: CustomEvent;
}

/** The pages select only HTML elements. */
interface ParentNode {
  querySelector<Tag extends keyof HTMLElementTagNameMap>(selectors: Tag): HTMLElementTagNameMap[Tag] | null;
  querySelector(selectors: string): HTMLElement | null;
  querySelectorAll(selectors: string): NodeListOf<HTMLElement>;
}
