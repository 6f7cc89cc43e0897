;; A tiered maker/taker fee. Register it as `trade_fee`.
;;
;; The rate depends on the participant's volume before the trade, counted per quote asset. Each fee is rounded down,
;; and the rest is added to the participant's next fee, so that small fills are not free.
;; In an auction, both sides pay the maker rate.
;;
;;   Volume (at a scale of 2)   Maker   Taker
;;   below 100,000.00           10 bp   20 bp
;;   below 1,000,000.00          5 bp   15 bp
;;   otherwise                   0 bp   10 bp
;;
;; Accounts:  0 maker, 1 taker, 2 @fees
;; Assets:    0 quote, 1 base
;; Arguments: cash and quantity in minor units, and 0 if the maker sold, 1 if it bought, or 2 in an auction
;; State:     key 0 of (participant, quote asset) is the volume, and key 1 the rest, in 10,000ths of a minor unit
(module
  (import "ledger" "debit" (func $debit (param i32 i32 i64)))
  (import "ledger" "credit" (func $credit (param i32 i32 i64)))
  (import "ledger" "get_state" (func $get_state (param i32 i32 i64) (result i64)))
  (import "ledger" "set_state" (func $set_state (param i32 i32 i64 i64)))

  ;; Debits one side's fee and returns it. $rate is that of the first tier.
  (func $charge (param $account i32) (param $cash i64) (param $rate i64) (result i64)
    (local $volume i64) (local $fee i64) (local $rest i64)
    (local.set $volume (call $get_state (local.get $account) (i32.const 0) (i64.const 0)))
    (if (i64.ge_u (local.get $volume) (i64.const 100_000_00))
      (then (local.set $rate (i64.sub (local.get $rate) (i64.const 5)))))
    (if (i64.ge_u (local.get $volume) (i64.const 1_000_000_00))
      (then (local.set $rate (i64.sub (local.get $rate) (i64.const 5)))))

    ;; The volume stops at the largest i64 instead of wrapping.
    (local.set $volume (i64.add (local.get $volume) (local.get $cash)))
    (if (i64.lt_s (local.get $volume) (i64.const 0))
      (then (local.set $volume (i64.const 0x7fff_ffff_ffff_ffff))))
    (call $set_state (local.get $account) (i32.const 0) (i64.const 0) (local.get $volume))

    ;; cash * rate / 10,000, in two parts so that the product cannot overflow.
    (local.set $rest
      (i64.add
        (i64.mul (i64.rem_u (local.get $cash) (i64.const 10000)) (local.get $rate))
        (call $get_state (local.get $account) (i32.const 0) (i64.const 1))))
    (local.set $fee
      (i64.add
        (i64.mul (i64.div_u (local.get $cash) (i64.const 10000)) (local.get $rate))
        (i64.div_u (local.get $rest) (i64.const 10000))))
    (call $set_state (local.get $account) (i32.const 0) (i64.const 1) (i64.rem_u (local.get $rest) (i64.const 10000)))
    (call $debit (local.get $account) (i32.const 0) (local.get $fee))
    (local.get $fee))

  ;; The 128-bit entry point accepts any quantity. Status 1 means that the cash is negative or exceeds an i64.
  (func (export "execute_128")
    (param $cash i64) (param $cash_high i64)
    (param $quantity i64) (param $quantity_high i64)
    (param $roles i64) (param $roles_high i64)
    (result i32)
    (if (i32.or (i64.ne (local.get $cash_high) (i64.const 0)) (i64.lt_s (local.get $cash) (i64.const 0)))
      (then (return (i32.const 1))))
    (call $credit (i32.const 2) (i32.const 0)
      (i64.add
        (call $charge (i32.const 0) (local.get $cash) (i64.const 10))
        (call $charge (i32.const 1) (local.get $cash)
          (select (i64.const 10) (i64.const 20) (i64.eq (local.get $roles) (i64.const 2))))))
    (i32.const 0)))
