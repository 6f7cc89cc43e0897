// Reads a price or a quantity as people type it. Some phones' keypads have only a comma, and others have their own digits.

import { decimalsOf } from "./format.js";

const ZEROS = [0x660, 0x6f0, 0x966, 0x9e6]; // Arabic, Persian, Devanagari and Bengali
const MAX_DIGITS = 18;

/**
 * Return the decimal text that the venue takes: "9,5" gives "9.5". Throws an Error with a message for the user.
 *
 * "1,000" is a thousand in some countries and one in others, so it is rejected. So is "1.000" if `step`, the optional
 * tick or lot size, has fewer than three decimals.
 */
export function parseDecimal(text, step) {
  const typed = toAscii(text).trim();
  const [, whole, separator, fraction = ""] = typed.match(/^(\d*)(?:([.,])(\d*))?$/) ?? [];
  if (!whole && !fraction) throw new Error("Write a number like 1000 or 9.95, without thousands separators.");
  if (Math.max(whole.length, fraction.length) > MAX_DIGITS) throw new Error("That number has too many digits.");
  const units = whole.replace(/^0+/, "") || "0";
  const mayGroup = separator === "," || (step != null && decimalsOf(step) < 3);
  if (mayGroup && units !== "0" && fraction.length === 3) {
    const small = `${units}.${fraction}`.replace(/\.?0+$/, "");
    throw new Error(`${typed} can be read in two ways. Write ${units}${fraction} or ${small}.`);
  }
  return fraction ? `${units}.${fraction}` : units;
}

/** Like `parseDecimal`, but return text that is no number as it is. */
export function tidyDecimal(text, step) {
  try {
    return parseDecimal(text, step);
  } catch {
    return text;
  }
}

function toAscii(text) {
  const toDigit = (character) => {
    const value = ZEROS.map((zero) => character.codePointAt(0) - zero).find((it) => it >= 0 && it <= 9);
    return value ?? character;
  };
  // Of the compatibility forms, only the full-width ones are digits to the user: "10²" must not become 102.
  return text
    .replace(/[，．０-９]/g, (character) => character.normalize("NFKC"))
    .replace(/\p{Nd}/gu, toDigit)
    .replace("٫", ".");
}
