// The operator's commands, as descriptions for `confirmCommand`.

import { ApiError, randomId } from "./api.js";
import { el } from "./dom.js";
import { field, select, textInput } from "./widgets.js";

const PHASES = {
  continuous: "Continuous trading",
  opening_auction: "Opening auction",
  reopening_auction: "Reopening auction",
  closing_auction: "Closing auction",
  closed: "Closed",
};
const ACCESS = { trade: "Trading token", read: "Read-only token", fix: "FIX session" };
const OVERDRAFT = { "": "Stop, and name the members", allow: "Allow the overdraft (administrators only)" };
const CREDIT_CHECK = { "": "Off, unless the venue requires it", yes: "On: limited to its balances" };
const NAME_PATTERN = "[A-Za-z0-9][A-Za-z0-9_.\\-]*";
const NAME_RULE = "Letters, digits, and _ . -";
const MAX_NAME_LENGTH = 32;

const escape = encodeURIComponent;
const post = (path, body) => async (values, call) => summarize(await call("POST", path, body?.(values)));
const input = (name, label, attributes) => field(label, textInput({ name, ...attributes }));
const required = (name, label, attributes) => input(name, label, { required: "", ...attributes });
const omitEmpty = (values) => Object.fromEntries(Object.entries(values).filter(([, value]) => value));
const overdraftField = () => field("If this overdraws a checked member", select("overdraft", OVERDRAFT), "wide");
const allowOverdraft = ({ overdraft }) => omitEmpty({ allow_overdraft: Boolean(overdraft) });

/** Return a command's result without its list of log positions. */
function summarize({ message }) {
  return message.replace(/: \S+ position \d+(, \S+ position \d+)*( and \d+ more)?$/gm, "");
}

export const halt = (symbol) => ({
  title: `Halt ${symbol}`,
  effect: "New orders are rejected until you resume it. Resting orders stay, and can be canceled.",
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

export const settle = (symbol) => ({
  title: `Settle ${symbol}`,
  effect: "Its orders are canceled, every position is closed in cash at this price, and it is delisted. This is final.",
  verb: "Settle",
  isDangerous: true,
  fields: [required("price", "Settlement price", { inputmode: "decimal" }), overdraftField()],
  run: post(`instruments/${escape(symbol)}/settle`, (values) => ({ price: values.price, ...allowOverdraft(values) })),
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

const killPath = (scope, name) => (scope === "venue" ? "venue" : `${scope}s/${escape(name)}`);

export const kill = (scope, name) => ({
  title: `Kill switch for ${name || "the whole venue"}`,
  effect: "All its orders are canceled, and new ones are rejected until you lift the switch.",
  verb: "Cancel all orders",
  isDangerous: true,
  run: post(`${killPath(scope, name)}/kill`),
});

export const lift = (scope, name) => ({
  title: `Lift the kill switch of ${name || "the venue"}`,
  effect: "New orders are accepted again, unless another switch applies. Canceled orders do not return.",
  verb: "Lift",
  run: post(`${killPath(scope, name)}/unkill`),
});

export const publishLeaderboard = (isPublic) => ({
  title: `${isPublic ? "Publish" : "Hide"} the leaderboard`,
  effect: isPublic
    ? "The name, rank and PnL of every current member can then be read without a token."
    : "No member is shown on the public leaderboard any more.",
  verb: isPublic ? "Publish" : "Hide",
  run: post("leaderboard", () => ({ public: isPublic })),
});

export const addInstrument = () => ({
  title: "Add an instrument",
  effect: "Members can trade it at once. Its symbol and assets cannot be changed later.",
  verb: "Add instrument",
  fields: [
    required("symbol", "Symbol", { maxlength: MAX_NAME_LENGTH }),
    input("name", "Name", { placeholder: "None" }),
    required("tick", "Tick size", { value: "0.01" }),
    required("lot", "Lot size", { value: "1" }),
    required("largest_order", "Largest order", { value: "1000000" }),
    input("quote", "Quote asset", { placeholder: "USD, or as in a pair" }),
    input("partition", "Partition", { placeholder: "sym-1" }),
    field("Settlement", select("cash_settled", { "": "Delivery", yes: "In cash" })),
  ],
  async run({ symbol, cash_settled, ...keys }, call) {
    const body = omitEmpty({ ...keys, cash_settled: Boolean(cash_settled) });
    return summarize(await call("PUT", `instruments/${escape(symbol)}`, body));
  },
});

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
