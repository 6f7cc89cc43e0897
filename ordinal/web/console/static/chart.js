// The price and volume chart, drawn with uPlot. Rising candles are hollow and falling ones are filled.

import { compact, decimalsOf, formatLike, grouped } from "./format.js";

const MIN_SLOTS = 30; // a slot is the width of one candle; a new market starts with wide ones
const MIN_SLOT_PX = 8;
const MIN_PRICE_AXIS_PX = 64;
const PRICE_PADDING_PX = 16;
const VOLUME_SHARE = 0.2; // of the height
const TICK_STEPS = [0, 1, 2, 3, 4, 5, 6, 7, 8].flatMap((power) => [1, 2, 5].map((n) => n * 10 ** power));
const TIME_STEPS_S = [5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14400, 21600, 43200, 86400, 172800];

export class Chart {
  #candles = [];
  #seconds = 1;
  #tick = "1";
  #axisPx = MIN_PRICE_AXIS_PX;
  #plot;

  /** Fill `container` until `signal` aborts. `onCursor` gets the candle under the pointer, or the latest one. */
  constructor(container, onCursor, signal) {
    this.container = container;
    this.onCursor = onCursor;
    this.#plot = new uPlot(this.#options(), [[], [], []], container);
    const observer = new ResizeObserver(() => {
      this.#plot.setSize({ width: container.clientWidth, height: container.clientHeight });
      this.#refresh();
    });
    observer.observe(container);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#refresh(), { signal });
    signal.addEventListener("abort", () => {
      observer.disconnect();
      this.#plot.destroy();
    });
  }

  /** The number of candles that fit. */
  get capacity() {
    return Math.max(MIN_SLOTS, Math.floor((this.container.clientWidth - this.#axisPx) / MIN_SLOT_PX));
  }

  /** Show candles of the REST API, each `seconds` long, for an instrument with the tick size `tick`. */
  show(candles, seconds, tick) {
    const timed = candles.map((candle) => ({ ...candle, x: Date.parse(candle.start) / 1000 }));
    this.#candles = timed.filter(({ x }) => x > timed.at(-1).x - this.capacity * seconds);
    this.#seconds = seconds;
    // A sandbox accepts far more decimals than its prices have, and leaves out the zeros.
    const used = Math.max(2, ...candles.flatMap(({ high, low }) => [high, low].map(decimalsOf)));
    this.#tick = used < decimalsOf(tick) && candles.length ? (10 ** -used).toFixed(used) : tick;
    this.#axisPx = this.#measureAxis();
    // Short candles are mostly single trades, which a line joins.
    this.#plot.series[1].width = seconds === 1 ? 1 : 0;
    this.#refresh();
  }

  /** Return the width that the price axis needs for its longest label. */
  #measureAxis() {
    if (!this.#candles.length) return MIN_PRICE_AXIS_PX;
    const labels = this.#priceRange().map((price) => formatLike(price, this.#tick));
    const ruler = document.createElement("canvas").getContext("2d");
    ruler.font = `11px ${getComputedStyle(document.body).fontFamily}`;
    const widths = [...labels, grouped(this.#candles.at(-1).close)].map((text) => ruler.measureText(text).width);
    return Math.max(MIN_PRICE_AXIS_PX, Math.ceil(Math.max(...widths)) + PRICE_PADDING_PX);
  }

  #refresh() {
    this.#plot.setData(["x", "close", "volume"].map((name) => this.#candles.map((candle) => Number(candle[name]))));
    this.#plot.redraw(false, true); // the axis labels depend on the last price
    this.#reportCursor();
  }

  #reportCursor() {
    this.onCursor(this.#candles[this.#plot?.cursor.idx] ?? this.#candles.at(-1));
  }

  #colour(name) {
    return getComputedStyle(this.container).getPropertyValue(`--${name}`);
  }

  #options() {
    const axis = {
      font: `11px ${getComputedStyle(document.body).fontFamily}`,
      stroke: () => this.#colour("muted"),
      grid: { stroke: () => this.#colour("grid"), width: 1 },
      ticks: { show: false },
    };
    const points = { show: false };
    const closes = { points, stroke: () => this.#colour("wire"), width: 1 };
    return {
      width: 0,
      height: 0,
      padding: [8, 0, 0, 0],
      legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: false } },
      scales: {
        x: { time: false, range: () => this.#timeRange() },
        y: { range: () => this.#priceRange() },
        volume: { range: (_, __, largest) => [0, (largest || 1) / this.#volumeBarShare()] },
      },
      series: [{}, closes, { points, paths: () => null, scale: "volume" }],
      axes: [
        {
          ...axis,
          size: 28,
          space: 90,
          incrs: TIME_STEPS_S,
          values: (plot, xs, _, __, step) => xs.map((x) => (plot.valToPos(x, "x") < 28 ? "" : timeText(x, step))),
        },
        {
          ...axis,
          side: 1,
          size: () => this.#axisPx,
          space: 40,
          incrs: () => TICK_STEPS.map((ticks) => Number((ticks * Number(this.#tick)).toFixed(decimalsOf(this.#tick)))),
          values: (plot, prices) => prices.map((price) => this.#priceLabel(plot, price)),
        },
      ],
      hooks: { draw: [(plot) => this.#draw(plot)], setCursor: [() => this.#reportCursor()] },
    };
  }

  /** Omit a label that would be beside the volume bars or under the last price. */
  #priceLabel(plot, price) {
    const [y, lastY] = [price, Number(this.#candles.at(-1)?.close)].map((value) => plot.valToPos(value, "y"));
    const floor = ((1 - VOLUME_SHARE) * plot.bbox.height) / uPlot.pxRatio;
    return y > floor - 6 || Math.abs(y - lastY) < 16 ? "" : formatLike(price, this.#tick);
  }

  /** The share of the height that the longest bar takes, which leaves room for the caption. */
  #volumeBarShare() {
    return VOLUME_SHARE - 22 / Math.max(this.container.clientHeight, 200);
  }

  #timeRange() {
    if (!this.#candles.length) return [null, null];
    const [first, last] = [this.#candles[0].x, this.#candles.at(-1).x];
    return [Math.min(first, last - MIN_SLOTS * this.#seconds) - this.#seconds, last + 2 * this.#seconds];
  }

  /** Leave room for the volume bars below the lowest price. */
  #priceRange() {
    if (!this.#candles.length) return [null, null];
    const low = Math.min(...this.#candles.map((candle) => candle.low));
    const high = Math.max(...this.#candles.map((candle) => candle.high));
    const [middle, span] = [(low + high) / 2, Math.max(high - low, 10 * Number(this.#tick))];
    return [middle - 0.9 * span, middle + 0.6 * span];
  }

  #draw(plot) {
    if (!this.#candles.length) return;
    const { ctx, bbox } = plot;
    const pixel = Math.max(1, Math.round(uPlot.pxRatio));
    const at = (value, scale) => Math.round(plot.valToPos(Number(value), scale, true));
    const slot = plot.valToPos(this.#seconds, "x", true) - plot.valToPos(0, "x", true);
    const half = Math.max(pixel, Math.min(7 * pixel, Math.floor(0.34 * slot)));
    const colours = Object.fromEntries(["up", "down", "panel"].map((name) => [name, this.#colour(name)]));
    const floor = Math.round(bbox.top + (1 - VOLUME_SHARE) * bbox.height);
    ctx.save();
    ctx.fillStyle = colours.panel;
    ctx.fillRect(bbox.left, floor, bbox.width, bbox.top + bbox.height - floor + pixel);
    ctx.fillStyle = this.#colour("line");
    ctx.fillRect(0, floor, ctx.canvas.width, pixel);
    for (const [index, candle] of this.#candles.entries()) {
      const before = this.#candles[index - 1] ?? candle;
      const rises = (candle.close - candle.open || candle.close - before.close) >= 0;
      const [open, high, low, close] = ["open", "high", "low", "close"].map((name) => at(candle[name], "y"));
      const [x, volume] = [at(candle.x, "x"), at(candle.volume, "volume")];
      const [left, width, top, height] = [
        x - half,
        2 * half + pixel,
        Math.min(open, close),
        Math.abs(open - close) + pixel,
      ];
      ctx.fillStyle = rises ? colours.up : colours.down;
      ctx.globalAlpha = 0.45;
      ctx.fillRect(left, volume, width, bbox.top + bbox.height - volume);
      ctx.globalAlpha = 1;
      ctx.fillRect(x, high, pixel, low - high);
      ctx.fillRect(left, top, width, height);
      ctx.fillStyle = colours.panel;
      if (rises && height > 2 * pixel) ctx.fillRect(left + pixel, top + pixel, width - 2 * pixel, height - 2 * pixel);
    }
    this.#drawLabels(plot, at, pixel, floor);
    ctx.restore();
  }

  /** Mark the last price and the largest volume. */
  #drawLabels({ ctx, bbox }, at, pixel, floor) {
    const { close } = this.#candles.at(-1);
    const [y, right, scale] = [at(close, "y"), bbox.left + bbox.width, uPlot.pxRatio];
    ctx.font = `${11 * scale}px ${getComputedStyle(document.body).fontFamily}`;
    Object.assign(ctx, { textAlign: "left", textBaseline: "middle", fillStyle: this.#colour("muted") });
    const largest = Math.max(...this.#candles.map((candle) => candle.volume));
    ctx.fillText("Volume", bbox.left + 16 * scale, floor + 14 * scale);
    ctx.fillText(largest < 1000 ? String(largest) : compact(largest), right + 5 * scale, at(largest, "volume"));
    ctx.fillStyle = this.#colour("accent");
    for (let x = bbox.left; x < right; x += 5 * pixel) ctx.fillRect(x, y, 2 * pixel, pixel);
    ctx.fillRect(right, y - 9 * scale, (this.#axisPx - 6) * scale, 19 * scale);
    ctx.fillStyle = this.#colour("panel");
    ctx.fillText(grouped(close), right + 5 * scale, y + scale);
  }
}

/** Label a time, in seconds since 1970, as precisely as the axis step requires. */
function timeText(time, step) {
  const text = new Date(time * 1000).toISOString();
  return step < 86400 ? text.slice(11, step < 60 ? 19 : 16) : text.slice(5, 10);
}
