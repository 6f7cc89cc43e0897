// Formatting of numbers and times. Decimal text from the venue is never rounded.

/** Add thousands separators to a number or decimal text. */
export function grouped(value) {
  return value == null ? null : String(value).replace(/\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ","));
}

export function decimalsOf(text) {
  return text.split(".")[1]?.length ?? 0;
}

/** Format a computed number with the most decimals among `examples`, which are decimal texts. */
export function formatLike(value, ...examples) {
  return grouped(value.toFixed(Math.max(...examples.map(decimalsOf))));
}

/** Subtract decimal texts exactly. */
export function subtract(left, right) {
  const decimals = Math.max(decimalsOf(left), decimalsOf(right));
  const toUnits = (text) => BigInt(text.replace(".", "") + "0".repeat(decimals - decimalsOf(text)));
  const units = toUnits(left) - toUnits(right);
  const digits = String(units < 0 ? -units : units).padStart(decimals + 1, "0");
  return (units < 0 ? "-" : "") + (decimals ? `${digits.slice(0, -decimals)}.${digits.slice(-decimals)}` : digits);
}

/** Return the time of day of an ISO 8601 UTC time, with `digits` decimals. */
export function timeOfDay(time, digits = 0) {
  return time.slice(11, digits ? 20 + digits : 19);
}

export function dateAndTime(time, digits = 0) {
  return `${time.slice(0, 10)} ${timeOfDay(time, digits)}`;
}

const LOCAL_TIME = new Intl.DateTimeFormat("en-GB", {
  ...{ year: "numeric", month: "short", day: "numeric" },
  ...{ hour: "2-digit", minute: "2-digit", second: "2-digit", timeZoneName: "short" },
});

/** Return an ISO 8601 time in the browser's time zone, which it names. */
export function localTime(time) {
  return LOCAL_TIME.format(new Date(time));
}

/** Turn `order_entry` into "Order entry". */
export function toLabel(name) {
  return name[0].toUpperCase() + name.slice(1).replaceAll("_", " ");
}

const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

export function compact(value) {
  return value == null ? "–" : COMPACT.format(Math.round(value));
}

/** Return amounts by asset as text: "1,000.00 USD, 3 ALFA". */
export function listAmounts(amounts) {
  return Object.entries(amounts)
    .map(([asset, amount]) => `${grouped(amount)} ${asset}`)
    .join(", ");
}
