// The operator's commands, as descriptions for `confirmCommand`.

import { ApiError, randomId } from "./api.js";
import { el } from "./dom.js";
import { grouped, localTime } from "./format.js";
import { restrict } from "./roles.js";
import { field, select, textInput } from "./widgets.js";

const PHASES = {
  continuous: "Continuous trading",
  opening_auction: "Opening auction",
  reopening_auction: "Reopening auction",
  closing_auction: "Closing auction",
  closed: "Closed",
};
const ACCESS = { trade: "Trading token", read: "Read-only token", fix: "FIX session" };
const OVERDRAFT = { "": "Stop, and name the members", allow: "Allow the overdraft" };
const CREDIT_CHECK = { "": "The venue's default", yes: "On: limited to its balances" };
const SETTLEMENTS = { "": "Delivery", yes: "In cash" };
const FEE_BASES = { value: "Value", symmetric: "Symmetric" };
const DELAYS = { 0: "At once", 60: "In 1 minute", 600: "In 10 minutes", 3600: "In 1 hour", 86400: "In 1 day" };
const DEFAULT_DELAY_S = 600;
const SHOWN_NAMES = 10;
const MAX_DESCRIPTION_LENGTH = 1000;
const NAME_PATTERN = "[A-Za-z0-9][A-Za-z0-9_.\\-]*";
const NAME_RULE = "Letters, digits, and _ . -";
const MAX_NAME_LENGTH = 32;

const escape = encodeURIComponent;
const post = (path, body) => async (values, call) => summarize(await call("POST", path, body?.(values)));
const input = (name, label, attributes) => field(label, textInput({ name, ...attributes }));
const required = (name, label, attributes) => input(name, label, { required: "", ...attributes });
const omitEmpty = (values) => Object.fromEntries(Object.entries(values).filter(([, value]) => value));
const overdraftField = () =>
  restrict("administrator", field("If this overdraws a checked member", select("overdraft", OVERDRAFT), "wide"));
const allowOverdraft = ({ overdraft }) => omitEmpty({ allow_overdraft: Boolean(overdraft) });

/**
 * Return a command's result without its list of log positions.
 * The API has them only in the message. If the operator service words them differently, they are merely shown.
 */
function summarize({ message }) {
  return message.replace(/: \S+ position \d+(, \S+ position \d+)*( and \d+ more)?$/gm, "");
}

export const halt = (symbol, hasResult) => ({
  title: `Halt ${symbol}`,
  effect: hasResult
    ? "The announced result is withdrawn and not paid, and members get news of that. Everyone sees the reason."
    : "New orders are rejected until you resume it. Resting orders stay, and can be canceled. Everyone sees the reason.",
  verb: "Halt",
  isDangerous: true,
  run: post(`instruments/${escape(symbol)}/halt`),
});

export const resume = (symbol) => ({
  title: `Resume ${symbol}`,
  effect: "The instrument enters its scheduled phase. To reopen it with an auction, set the phase instead.",
  verb: "Resume",
  run: post(`instruments/${escape(symbol)}/resume`),
});

export const setPhase = (symbol) => ({
  title: `Set the phase of ${symbol || "all instruments"}`,
  effect: `It lasts until the next scheduled transition. ${symbol ? "This ends a halt." : "Halted instruments stay halted."}`,
  verb: "Set phase",
  fields: [
    field("Phase", select("phase", PHASES)),
    input("duration", "End an auction after (seconds)", { type: "number", min: 1, placeholder: "No limit" }),
  ],
  run: post("phase", ({ phase, duration }) => ({
    phase,
    duration_s: Number(duration),
    symbols: symbol ? [symbol] : [],
  })),
});

/** Offer no delay below a contract's minimum. */
function listDelays(minimum) {
  const allowed = Object.entries(DELAYS).filter(([seconds]) => seconds >= minimum);
  return { [minimum]: `In ${grouped(String(minimum))} seconds`, ...Object.fromEntries(allowed) };
}

const describePayment = (settles_at) => (settles_at ? `would be paid on ${localTime(settles_at)}` : "is held");

/** A contract without collateral is paid soonest by default, because a member could withdraw what it owes meanwhile. */
export function settle({ symbol, description, max_price, min_settlement_delay_s, announced_price, settles_at }) {
  const delay = select("delay", listDelays(min_settlement_delay_s));
  delay.value = Math.max(min_settlement_delay_s, max_price == null ? 0 : DEFAULT_DELAY_S);
  const first =
    announced_price == null
      ? "Trading ends now, and its orders are canceled."
      : `This replaces the result ${grouped(announced_price)}, which ${describePayment(settles_at)}.`;
  return {
    title: announced_price == null ? `Settle ${symbol}` : `Replace the result of ${symbol}`,
    effect: `${first} Members see the price at once, and it can be withdrawn until it is paid. A second result needs an administrator. The payment is final.`,
    verb: "Settle",
    isDangerous: true,
    confirmation: `Pay ${symbol} at once all the same`,
    fields: [
      description && el("p.description.wide", { tabindex: 0, dir: "auto" }, description),
      required("price", "Settlement price", { inputmode: "decimal", placeholder: max_price && `0 to ${max_price}` }),
      field("Pay", delay),
      max_price == null && overdraftField(),
    ],
    run: post(`instruments/${escape(symbol)}/settle`, (values) => ({
      price: values.price,
      ...omitEmpty({ after_s: Number(values.delay), confirm: Boolean(values.confirm) }),
      ...allowOverdraft(values),
    })),
  };
}

export const withdrawResult = ({ symbol, announced_price, settles_at }) => ({
  title: `Withdraw the result of ${symbol}`,
  effect:
    `The result ${grouped(announced_price)}, which ${describePayment(settles_at)}, is not paid, and members get news of that. ` +
    "The contract is halted until you resume it, unless its closing time has passed.",
  verb: "Withdraw",
  isDangerous: true,
  run: post(`instruments/${escape(symbol)}/withdraw-result`),
});

/** The dialog states the effect, so submitting it is the `confirm` that a contract in use needs. */
export const reword = ({ symbol, description }) => ({
  title: `Change the description of ${symbol}`,
  effect: "Its open orders are canceled, and all members get both texts as news. The new text applies to open positions.",
  verb: "Change description",
  isDangerous: true,
  fields: field(
    "Description",
    el("textarea", { name: "description", rows: 4, maxlength: MAX_DESCRIPTION_LENGTH }, description),
    "wide",
  ),
  run: async (values, call) =>
    summarize(await call("PATCH", `instruments/${escape(symbol)}`, { description: values.description || null, confirm: true })),
});

/** `description` names the trade. Without `id`, the dialog asks for one. */
export const bust = (id, description = "a trade") => ({
  title: `Bust ${description}`,
  effect: "Both members get a trade cancel, and the ledger reverses the trade. This cannot be undone.",
  verb: "Bust",
  isDangerous: true,
  fields: [
    required("id", "Trade ID", { value: id, readonly: Boolean(id) && "", placeholder: "sym-1-1234-T1" }),
    overdraftField(),
  ],
  run: (values, call) => post(`trades/${escape(values.id)}/bust`, allowOverdraft)(values, call),
});

export const closeOut = (name) => ({
  title: `Close out ${name}`,
  effect: "An IOC order sells its long position, or buys its short position back. The member gets the reports.",
  verb: "Close out",
  isDangerous: true,
  fields: [
    field("Symbol", textInput({ name: "symbol", required: "" }), "wide"),
    required("price", "Limit price", { inputmode: "decimal" }),
    input("quantity", "Quantity", { inputmode: "decimal", placeholder: "All, up to the largest order" }),
  ],
  run: post(`participants/${escape(name)}/close-out`, omitEmpty),
});

const killPath = (scope, name) => (scope === "venue" ? "venue" : `${scope}s/${escape(name)}`);

export const kill = (scope, name) => ({
  title: `Kill switch for ${name || "the whole venue"}`,
  effect:
    "All its orders are canceled, and new ones are rejected until an administrator lifts the switch." +
    (scope === "venue" ? " No announced result is paid meanwhile." : ""),
  verb: "Cancel all orders",
  isDangerous: true,
  run: post(`${killPath(scope, name)}/kill`),
});

export const lift = (scope, name) => ({
  title: `Lift the kill switch of ${name || "the venue"}`,
  effect:
    "New orders are accepted again, unless another switch applies. Canceled orders do not return." +
    (scope === "venue" ? " The delay of each overdue result starts again." : ""),
  verb: "Lift",
  run: post(`${killPath(scope, name)}/unkill`),
});

export const publishNews = () => ({
  title: "Send news",
  effect: "Without recipients, all members get it and anyone can read it. It cannot be changed or withdrawn.",
  verb: "Send",
  hasReason: false,
  fields: [
    field("Headline", textInput({ name: "headline", required: "", maxlength: 200 }), "wide"),
    field("Text", el("textarea", { name: "text", rows: 4, maxlength: 2000 }), "wide"),
    field("Recipients", textInput({ name: "to", placeholder: "All, or names such as ACME, BOLT" }), "wide"),
  ],
  run: post("news", ({ headline, text, to }) => ({
    headline,
    text,
    participants: to ? to.split(/[\s,]+/).filter(Boolean) : null,
  })),
});

export const publishLeaderboard = (isPublic) => ({
  title: `${isPublic ? "Publish" : "Hide"} the leaderboard`,
  effect: isPublic
    ? "The name, rank and PnL of every current member can then be read without a token."
    : "No member is shown on the public leaderboard any more.",
  verb: isPublic ? "Publish" : "Hide",
  run: post("leaderboard", () => ({ public: isPublic })),
});

/**
 * `listed` has some of the venue's instruments, and `defaults` what it gives an empty field, if that is known yet.
 * `findUnready(asset)` asks which members cannot trade a contract.
 */
export function addInstrument(listed, defaults, findUnready) {
  const kind = select("cash_settled", SETTLEMENTS);
  const contractAsset = (listed.find((it) => it.cash_settled) ?? listed[0])?.quote ?? "USD";
  const quote = textInput({ name: "quote" });
  const describeDefault = (value) => (defaults ? `Default: ${value ?? "none"}` : "Default");
  const optional = (name, label, attributes) =>
    input(name, label, { placeholder: describeDefault(defaults?.[name]), ...attributes });
  const maxPrice = textInput({ name: "max_price", required: "", inputmode: "decimal", placeholder: "1 for yes or no" });
  const feeBases = { "": describeDefault(defaults?.fee_basis ?? "value"), ...FEE_BASES };
  const contractFields = [
    field("Most that one unit pays", maxPrice, "wide"),
    optional("min_settlement_delay_s", "Payment delay, seconds", { type: "number", min: 0 }),
    field("Fee basis", select("fee_basis", feeBases)),
  ];
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const showKind = () => {
    for (const label of contractFields) label.hidden = label.lastChild.disabled = !kind.value;
    quote.placeholder = `${kind.value ? contractAsset : "USD"}, or as in a pair`;
  };
  kind.value = listed.length && listed.every((it) => it.cash_settled) ? "yes" : "";
  kind.addEventListener("change", showKind);
  showKind();
  return {
    title: "Add an instrument",
    effect: "It opens at once. Its symbol, its assets and the most that a contract pays cannot be changed later.",
    verb: "Add instrument",
    fields: [
      required("symbol", "Symbol", { maxlength: MAX_NAME_LENGTH }),
      field("Settlement", kind),
      contractFields,
      field("Description", el("textarea", { name: "description", rows: 2, maxlength: MAX_DESCRIPTION_LENGTH }), "wide"),
      field(`Trading ends (${zone})`, el("input", { name: "closes_at", type: "datetime-local" }), "wide"),
      required("tick", "Tick size", { value: "0.01", inputmode: "decimal" }),
      required("lot", "Lot size", { value: "1", inputmode: "decimal" }),
      required("largest_order", "Largest order", { value: "1000000" }),
      optional("max_position", "Position limit", { inputmode: "decimal" }),
      optional("maker_fee", "Maker fee, %"),
      optional("taker_fee", "Taker fee, %"),
      optional("price_protection", "Price protection", { title: "A price distance such as 0.05, or a percentage such as 5%" }),
      input("name", "Name", { placeholder: "None" }),
      field("Quote asset", quote),
      input("partition", "Partition", { placeholder: "sym-1" }),
    ],
    async run({ symbol, cash_settled, closes_at, min_settlement_delay_s: delay, why: _why, ...keys }, call) {
      const closing = closes_at && new Date(closes_at);
      if (closing && !(closing > new Date()))
        throw new ApiError(400, "invalid_request", "Trading ends: choose a time in the future, or none.");
      if (cash_settled && !symbol.includes("/")) keys.quote ||= contractAsset;
      const body = omitEmpty({ ...keys, cash_settled: Boolean(cash_settled), closes_at: closing && closing.toJSON() });
      if (delay) body.min_settlement_delay_s = Number(delay); // not above, where 0 would be omitted
      const outcome = el("p", summarize(await call("PUT", `instruments/${escape(symbol)}`, body)));
      if (!cash_settled) return outcome;
      const asset = keys.quote || symbol.split("/").at(-1);
      const unknown = (error) => el("p.down", `Whether every member can trade it is not known: ${error.message}`);
      return [outcome, await findUnready(asset).then((found) => describeUnready(found, asset), unknown)];
    },
  };
}

function describeUnready({ members, unchecked, without_cash }, asset) {
  const list = (names) =>
    names.slice(0, SHOWN_NAMES).join(", ") + (names.length > SHOWN_NAMES ? ` and ${names.length - SHOWN_NAMES} more` : "");
  const warn = (names, problem, remedy) =>
    names.length > 0 && [el("p.down", `${problem}: ${list(names)}.`), el("p.hint", remedy)];
  if (!members) return el("p", "The venue has no members yet.");
  if (!unchecked.length && !without_cash.length) return el("p", "Every member is credit-checked and has cash.");
  return [
    warn(unchecked, "Cannot trade it without a credit check", "ordinal admin participant change NAME --set credit_check=true"),
    warn(without_cash, `Cannot trade it without free ${asset}`, `ordinal ledger deposit NAME AMOUNT ${asset}`),
  ];
}

export function addMember() {
  const grant = createGrant();
  let added = null; // so that a failure of the second step can be retried alone
  return {
    title: "Add a member",
    effect: "Its token or password is shown once.",
    verb: "Add member",
    fields: [
      required("name", "Name", { pattern: NAME_PATTERN, title: NAME_RULE, maxlength: MAX_NAME_LENGTH }),
      field("Access", select("access", ACCESS)),
      input("amount", "Opening balance", { inputmode: "decimal", placeholder: "None" }),
      input("asset", "Asset", { value: "USD" }),
      field("Credit check", select("credit", CREDIT_CHECK), "wide"),
    ],
    async run({ name, access, amount, asset, credit }, call) {
      const body = omitEmpty({ credit_check: Boolean(credit), opening_balances: amount && { [asset]: amount } });
      if (added !== name) await call("PUT", `participants/${escape(name)}`, body);
      added = name;
      try {
        return [el("p", `${name} is added.`), await grant(name, access, call)];
      } catch (error) {
        if (error instanceof ApiError) error.message = `${name} is added, but has no access yet: ${error.message}`;
        throw error;
      }
    },
  };
}

export function giveAccess(name) {
  const grant = createGrant();
  return {
    title: `New access for ${name}`,
    effect: "The token or password is shown once. Earlier ones stay valid.",
    verb: "Create",
    fields: field("Access", select("access", ACCESS), "wide"),
    run: ({ access }, call) => grant(name, access, call),
  };
}

/** Return a function that creates a token or a FIX session. A retry repeats its name and password. */
function createGrant() {
  const [suffix, password] = [`-${randomId().slice(0, 4)}`, randomId() + randomId()];
  return async (participant, access, call) => {
    const name = participant.slice(0, MAX_NAME_LENGTH - suffix.length) + suffix;
    if (access === "fix") {
      await call("PUT", `sessions/${name}`, { participant, password });
      return handOut({ SenderCompID: name, Password: password });
    }
    const role = access === "trade" ? "trader" : "viewer";
    const { secret } = await call("PUT", `tokens/${name}`, { role, participant });
    if (!secret) return el("p.down", `The reply with the secret of token ${name} was lost. Create another token.`);
    return handOut({ [`Token ${name}`]: secret });
  };
}

function handOut(secrets) {
  const rows = Object.entries(secrets).map(([term, value]) => [el("dt", term), el("dd", el("code", value))]);
  return [el("dl.secrets", rows), el("p.hint", "Copy this now, and give it to the member. It is not shown again.")];
}
