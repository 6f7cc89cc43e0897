// Pipeline: the venue's stages as a live diagram, with health reasons, recent events and processes.

import { get, poll, STATUS_TIMEOUT_MS } from "../api.js";
import { el, patch } from "../dom.js";
import { compact, timeOfDay, toLabel } from "../format.js";
import { HEALTH_SEVERITIES, healthStatus, mark, notice, panel, scroller, status, table } from "../widgets.js";

const EVENT_SEVERITIES = { info: "ok", warning: "warning", error: "error" };
const RECENT_MS = 30_000; // how long a restarted process stays highlighted

// The known stages in reading order: id, column, row, title, purpose and the heading of the lag column.
// Others, such as projections and auditors, go below the decoders.
const STAGES = new Map(
  [
    ["gateway", 1, 2, "Gateways", "FIX messages received", "In flight"],
    ["clock:symbol", 2, 3, "Clocks", "Publish clock ticks"],
    ["symbol", 2, 2, "Symbol partitions", "Orders and the trade tape", "Syncing"],
    ["matcher:symbol", 2, 1, "Matchers", "Match orders, write the tape"],
    ["marketdata:symbol", 3, 1, "Market data", "The feed for FIX and HTTP"],
    ["partitioner:symbol", 3, 2, "User partitioners", "Split the tape by participant"],
    ["user", 4, 2, "User partitions", "Each participant's reports", "Syncing"],
    ["reports", 5, 2, "Gateways", "FIX messages sent", ""],
    ["clearer:symbol", 3, 3, "Clearing partitioners", "Forward durable trades"],
    ["clock:clearing", 3, 4, "Clearing clocks", "Publish clock ticks"],
    ["clearing", 4, 3, "Clearing partition", "Operations and transactions", "Syncing"],
    ["transactor:clearing", 4, 4, "Transactors", "Book trades and transfers"],
    ["risk:clearing", 5, 4, "Risk", "Relays credit budgets"],
    ["ledger", 5, 3, "Ledger service", "Balances and the ledger API", "In flight"],
    ["log", 1, 3, "Log", "Stores every partition", "Lag"],
  ].map(([id, column, row, title, purpose, lagTitle = "Lag"]) => [id, { column, row, title, purpose, lagTitle }]),
);
const PARTITION_STAGES = ["symbol", "user", "clearing"];

export function showPipeline(root, _query, signal) {
  const wires = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  const [cards, problems, events, processes] = [el("div.stages"), scroller(), scroller(), scroller()];
  const [health, latest] = [el("span"), el("span.latest")];
  wires.ariaHidden = "true";
  root.append(
    panel("diagram", "Pipeline", el("div.board", wires, cards), latest),
    panel("problems", "Health", problems, health),
    panel("events", "Recent events", events),
    panel("processes", "Processes", processes),
  );
  patch(cards, notice("Loading…"));
  let stages = [];
  const observer = new ResizeObserver(() => drawWires(wires, cards, stages));
  observer.observe(cards);
  signal.addEventListener("abort", () => observer.disconnect());

  async function refresh() {
    const pipeline = await get("pipeline", {}, signal, STATUS_TIMEOUT_MS);
    stages = place(pipeline.stages);
    patch(
      cards,
      stages.map((stage) => card(stage, pipeline)),
    );
    drawWires(wires, cards, stages);
    patch(health, healthStatus(pipeline.health));
    patch(document.getElementById("health"), healthStatus(pipeline.health)); // the header polls less often
    const alert = pipeline.events.find(
      (event) => event.process && event.severity !== "info" && isRecent(event, pipeline),
    );
    patch(latest, alert ? status("warning", alert.message) : el("span.hint", describeReplicas(stages)));
    patch(problems, problemList(pipeline.problems));
    patch(events, eventList(pipeline.events));
    patch(processes, [...(pipeline.nodes ? [nodeTable(pipeline)] : []), processTable(pipeline.processes, stages)]);
  }

  poll(refresh, () => {}, 500, signal); // the page's banner shows an outage
}

/** Give each stage a grid cell, and close up the rows and columns that this venue does not use. */
function place(stages) {
  const order = [...STAGES.keys()];
  const known = stages.filter(({ id }) => STAGES.has(id)).sort((a, b) => order.indexOf(a.id) - order.indexOf(b.id));
  const others = stages.filter(({ id }) => !STAGES.has(id));
  const placed = [
    ...known.map((stage) => ({ ...stage, ...STAGES.get(stage.id) })),
    ...others.map((stage, index) => {
      const purpose = [`Reads ${stage.inputs}`, ...stage.outputs.map((id) => `writes ${id}`)].join(", ");
      return { ...stage, column: 3, row: 5 + index, title: toLabel(stage.id.split(":")[0]), purpose, lagTitle: "Lag" };
    }),
  ];
  const rank = (key, value) => new Set(placed.map((stage) => stage[key]).filter((it) => it <= value)).size;
  return placed.map((stage) => ({ ...stage, column: rank("column", stage.column), row: rank("row", stage.row) }));
}

function describeReplicas(stages) {
  const tags = new Set(stages.flatMap(({ components }) => components.map(({ tag }) => tag)));
  return tags.has("a") && tags.has("b")
    ? "Both replicas of a pair, a and b, are always active"
    : "Each decoder has one replica";
}

function isRecent(event, pipeline) {
  return Date.parse(pipeline.time) - Date.parse(event.time) < RECENT_MS;
}

function card(stage, pipeline) {
  const isPartition = PARTITION_STAGES.includes(stage.id);
  const { leaders = {} } = pipeline;
  const hasLag = stage.components.some(({ lag }) => lag !== null);
  const name = ({ name, partition, tag }) => (partition ? [partition, tag && el("span.tag", tag)] : name);
  const components = stage.components.toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const rows = components.map((component) => {
    const { restarts = 0 } = pipeline.processes.find(({ name }) => name === component.process) ?? {};
    const hasEvent = pipeline.events.some((event) => event.process === component.process && isRecent(event, pipeline));
    return el(
      `tr.${component.state}.${hasEvent ? "recent" : ""}`,
      { "data-name": component.name, title: component.reason || `Runs in ${component.process}` },
      el(
        "th",
        { scope: "row" },
        mark(HEALTH_SEVERITIES[component.state]),
        name(component),
        isPartition && leaders[component.name] && el("span.tag", { title: "Leader" }, leaders[component.name]),
        restarts > 0 && el("span.restarts", { title: "Restarts" }, `↻${restarts}`),
      ),
      el("td.number", component.state === "down" ? "down" : compact(component.rate)),
      el("td.number.muted", hasLag && compact(component.lag)),
    );
  });
  const headings = [
    el("td"),
    el("th.number", stage.id === "log" ? "Bytes/s" : "Per sec"),
    el("th.number", hasLag && stage.lagTitle),
  ];
  return el(
    `article.stage.${isPartition ? "partition" : ""}`,
    { "data-stage": stage.id, style: `--column: ${stage.column}; --row: ${stage.row}` },
    el("h3", stage.title),
    el("p", stage.purpose),
    el("table", el("thead", el("tr", headings)), el("tbody", rows)),
  );
}

/** Draw an arrow for each input and output, between stages in the same or adjacent columns. */
function drawWires(svg, cards, stages) {
  const boxes = new Map(stages.map((stage, index) => [stage.id, { ...stage, box: cards.children[index] }]));
  const links = stages.flatMap((stage) => [
    ...stage.inputs.map((id) => [boxes.get(id), boxes.get(stage.id), stage]),
    ...stage.outputs.map((id) => [boxes.get(stage.id), boxes.get(id), stage]),
  ]);
  const drawn = links.filter(([from, to]) => from && to && Math.abs(from.column - to.column) <= 1);
  patch(
    svg,
    drawn.map(([from, to, { components }]) => {
      const path = document.createElementNS(svg.namespaceURI, "path");
      path.setAttribute("d", wirePath(from, to));
      path.setAttribute(
        "class",
        components.every(({ state }) => state === "down")
          ? "broken"
          : components.some(({ rate }) => rate > 0)
            ? "flowing"
            : "",
      );
      return path;
    }),
  );
}

/** Return a path with an arrowhead. The two directions between a pair of stages run side by side. */
function wirePath(from, to) {
  const [a, b] = [from.box, to.box];
  if (from.column === to.column) {
    const sign = Math.sign(to.row - from.row);
    const isTwoWay = [from, to].some(({ inputs, outputs }) => inputs.some((id) => outputs.includes(id)));
    const x = a.offsetLeft + a.offsetWidth / 2 + (isTwoWay ? 10 * sign : 0);
    const [start, end] =
      sign > 0 ? [a.offsetTop + a.offsetHeight, b.offsetTop] : [a.offsetTop, b.offsetTop + b.offsetHeight];
    return `M${x} ${start}V${end - sign}m-4 ${-5 * sign}l4 ${5 * sign}l4 ${-5 * sign}`;
  }
  const sign = Math.sign(to.column - from.column);
  const [start, end] =
    sign > 0 ? [a.offsetLeft + a.offsetWidth, b.offsetLeft] : [a.offsetLeft, b.offsetLeft + b.offsetWidth];
  const [y1, y2] = [a, b].map((box) => box.offsetTop + 30);
  return `M${start} ${y1}H${(start + end) / 2}V${y2}H${end - sign}m${-5 * sign} -4l${5 * sign} 4l${-5 * sign} 4`;
}

function problemList(problems) {
  const rows = Object.entries(problems).map(([name, reason]) =>
    el("li", mark("warning"), el("span", el("b", name), " ", reason)),
  );
  return rows.length
    ? el("ul.lines", rows)
    : notice("All checks pass", "Every component is connected, caught up and current.");
}

function eventList(events) {
  const rows = events.map(({ time, severity, message }) =>
    el("li", el("time.muted", timeOfDay(time)), mark(EVENT_SEVERITIES[severity]), el("span", message)),
  );
  return rows.length ? el("ul.lines", rows) : notice("No events yet");
}

function nodeTable({ nodes, leaders = {} }) {
  const led = (node) => Object.keys(leaders).filter((partition) => leaders[partition] === node.name);
  const columns = [
    ["Node", (node) => el("span", { title: node.processes.join(", ") }, node.name)],
    ["State", (node) => (node.running ? status("ok", "Running") : status("error", "Down"))],
    ["Leader of", (node) => led(node).join(", "), "muted.wraps"],
  ];
  return table(columns, nodes, "dense");
}

function processTable(processes, stages) {
  const listTitles = (name) =>
    stages.filter(({ components }) => components.some(({ process }) => process === name)).map(({ title }) => title);
  const columns = [
    ["Process", ({ name }) => el("span", { title: [...new Set(listTitles(name))].join(", ") }, name)],
    ["State", (process) => (process.running ? status("ok", "Running") : status("error", "Down"))],
    ["Restarts", (process) => process.restarts, "number"],
    ["Last exit", (process) => process.last_exit, "muted"],
  ];
  return table(
    columns,
    processes.toSorted((a, b) => b.restarts - a.restarts),
    "dense",
  );
}
