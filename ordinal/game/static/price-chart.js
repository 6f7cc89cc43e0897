// A contract's price over a round, against its true value and with the news marked. It is drawn with uPlot.

import { el } from "../dom.js";
import { grouped } from "../format.js";
import { minutesAndSeconds } from "./parts.js";

const TIME_STEPS_S = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 7200];
const MIN_LIVE_S = 30; // so that the first trades do not fill the whole width
const MIN_SPAN = 0.06; // of the highest possible price, so that a quiet market looks quiet

export class PriceChart {
  node = el("div.price-chart", { role: "img", "aria-label": "Chart of the price" });
  #view = { prices: [], marks: [], from: 0, to: 1, maxPrice: 1, result: null };
  #shown = null;
  #plot = null;

  /** The chart takes its size and its font from `node`, until `signal` aborts. */
  constructor(signal, { hasTimeAxis = false } = {}) {
    this.hasTimeAxis = hasTimeAxis;
    const observer = new ResizeObserver(() => this.#rebuild());
    observer.observe(this.node);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#rebuild(), { signal });
    signal.addEventListener("abort", () => {
      observer.disconnect();
      this.#plot?.destroy();
      this.#plot = null;
    });
  }

  /**
   * Show `prices`, which are pairs of seconds and a price, between the seconds `from` and `to`.
   * `marks` are the news, as {at, label}. `result` is the true value as decimal text, or null while it is secret.
   * `outcome` is its name, if it has one.
   */
  show(view) {
    const text = JSON.stringify(view);
    if (text === this.#shown) return;
    [this.#view, this.#shown] = [view, text];
    this.node.classList.toggle("without-trades", !view.prices.length);
    this.#plot?.setData(this.#data());
  }

  /** Show a contract of the current round from its LiveMarket. */
  showLive({ max_price, result, outcome }, { prices }, news) {
    const marks = news.map(({ time }) => ({ at: Date.parse(time) / 1000 }));
    const from = prices[0]?.[0] ?? 0;
    const to = Math.max(from + (result === null ? MIN_LIVE_S : 1), ...prices.slice(-1).map(([at]) => at + 1));
    this.show({ prices, marks, from, to, maxPrice: Number(max_price), result, outcome });
  }

  #data() {
    const { prices, to, result } = this.#view;
    const last = prices.at(-1);
    // A price holds until the next trade, or the end of the round.
    const points = last && last[0] < to ? [...prices, [result === null ? last[0] + 1 : to, last[1]]] : prices;
    return [points.map(([at]) => at), points.map(([, price]) => price)];
  }

  #priceRange() {
    const { prices, result, maxPrice } = this.#view;
    const values = [...prices.map(([, price]) => price), ...(result === null ? [] : [Number(result)])];
    if (!values.length) return [0, maxPrice];
    const [low, high] = [Math.min(...values), Math.max(...values)];
    const margin = Math.max(0.15 * (high - low), (MIN_SPAN * maxPrice - (high - low)) / 2);
    return [low - margin, high + margin];
  }

  #rebuild() {
    this.#plot?.destroy();
    this.#plot = null;
    if (this.node.clientWidth && this.node.clientHeight)
      this.#plot = new uPlot(this.#options(), this.#data(), this.node);
  }

  #options() {
    const style = getComputedStyle(this.node);
    const [colour, em] = [(name) => style.getPropertyValue(`--${name}`), parseFloat(style.fontSize)];
    const axis = { font: `${Math.round(em)}px ${style.fontFamily}`, stroke: colour("muted"), ticks: { show: false } };
    const priceText = (price) =>
      price < 0 || price > this.#view.maxPrice ? "" : grouped(Number(price.toPrecision(12)));
    const line = { stroke: colour("accent"), width: Math.max(2, em / 6), paths: uPlot.paths.stepped({ align: 1 }) };
    const pen = { colour, em: em * uPlot.pxRatio, family: style.fontFamily };
    return {
      width: this.node.clientWidth,
      height: this.node.clientHeight,
      padding: [em * (this.hasTimeAxis ? 2 : 0.6), 0, this.hasTimeAxis ? 0 : 0.6 * em, this.hasTimeAxis ? 1.4 * em : 0],
      legend: { show: false },
      cursor: { show: false },
      scales: {
        x: { time: false, range: () => [this.#view.from, this.#view.to] },
        y: { range: () => this.#priceRange() },
      },
      series: [{}, { ...line, points: { show: false } }],
      axes: [
        {
          ...axis,
          show: this.hasTimeAxis,
          size: 2.2 * em,
          space: 5 * em,
          incrs: TIME_STEPS_S,
          grid: { show: false },
          values: (_, times) => times.map(minutesAndSeconds),
        },
        {
          ...axis,
          side: 1,
          size: (_, labels) => em * (1 + 0.65 * Math.max(2, ...(labels ?? []).map((label) => label.length))),
          space: 2.4 * em,
          grid: { stroke: colour("line"), width: 1 },
          values: (_, prices) => prices.map(priceText),
        },
      ],
      hooks: { drawAxes: [(plot) => this.#drawNews(plot, pen)], draw: [(plot) => this.#drawResult(plot, pen)] },
    };
  }

  #drawNews(plot, { colour, em, family }) {
    const [{ ctx, bbox }, { marks, from, to }] = [plot, this.#view];
    const radius = 0.75 * em;
    let free = 0; // labels of items that are close in time stand side by side
    ctx.save();
    Object.assign(ctx, { font: `600 ${0.9 * em}px ${family}`, textAlign: "center", textBaseline: "middle" });
    for (const { at, label } of marks.filter(({ at }) => at >= from && at <= to)) {
      const x = bbox.left + (bbox.width * (at - from)) / (to - from);
      ctx.fillStyle = colour("warning");
      for (let y = 0; y < bbox.height; y += em / 2) ctx.fillRect(x - em / 24, bbox.top + y, em / 12, em / 4);
      if (!label) continue;
      const centre = Math.max(x, free + radius);
      free = centre + radius + 1;
      ctx.beginPath();
      ctx.arc(centre, bbox.top - radius, radius, 0, 2 * Math.PI);
      ctx.fill();
      ctx.fillStyle = colour("panel");
      ctx.fillText(label, centre, bbox.top - radius + em / 16);
    }
    ctx.restore();
  }

  #drawResult(plot, { colour, em, family }) {
    const [{ ctx, bbox }, { result, outcome, prices }] = [plot, this.#view];
    if (result === null || !prices.length) return;
    const y = plot.valToPos(Number(result), "y", true);
    const text = outcome ? `${outcome}: pays ${grouped(result)}` : `True value ${grouped(result)}`;
    ctx.save();
    Object.assign(ctx, {
      font: `600 ${em}px ${family}`,
      textAlign: "left",
      textBaseline: "middle",
      fillStyle: colour(outcome ? "text" : "up"), // green would read as a yes
    });
    for (let x = 0; x < bbox.width - em / 2; x += em) ctx.fillRect(bbox.left + x, y - em / 12, 0.65 * em, em / 6);
    // The label goes on the side of the line that the first price is not on, if it has room there.
    const isAbove = y > bbox.top + bbox.height - 1.5 * em || (prices[0][1] < Number(result) && y > bbox.top + 1.5 * em);
    const place = [text, bbox.left + em / 2, y + (isAbove ? -0.85 : 0.95) * em];
    Object.assign(ctx, { strokeStyle: colour("panel"), lineWidth: em / 3, lineJoin: "round" });
    ctx.strokeText(...place);
    ctx.fillText(...place);
    ctx.restore();
  }
}
