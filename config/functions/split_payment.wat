;; Pays an amount to a payee, less an agent's commission. The commission is rounded down.
;;
;; Accounts:  0 payer, 1 payee, 2 agent
;; Assets:    0 the currency
;; Arguments: the amount in minor units, and the commission in basis points
;; Status:    1 the amount is not positive or the commission is outside 0 to 10,000; 2 the payer lacks funds
(module
  (import "ledger" "get_balance" (func $get_balance (param i32 i32) (result i64)))
  (import "ledger" "debit" (func $debit (param i32 i32 i64)))
  (import "ledger" "credit" (func $credit (param i32 i32 i64)))

  (func (export "execute") (param $amount i64) (param $rate i64) (result i32)
    (local $commission i64)
    (if (i32.or (i64.le_s (local.get $amount) (i64.const 0)) (i64.gt_u (local.get $rate) (i64.const 10000)))
      (then (return (i32.const 1))))
    (if (i64.lt_s (call $get_balance (i32.const 0) (i32.const 0)) (local.get $amount))
      (then (return (i32.const 2))))

    ;; amount * rate / 10,000, in two parts so that the product cannot overflow.
    (local.set $commission
      (i64.add
        (i64.mul (i64.div_u (local.get $amount) (i64.const 10000)) (local.get $rate))
        (i64.div_u (i64.mul (i64.rem_u (local.get $amount) (i64.const 10000)) (local.get $rate)) (i64.const 10000))))

    (call $debit (i32.const 0) (i32.const 0) (local.get $amount))
    (call $credit (i32.const 1) (i32.const 0) (i64.sub (local.get $amount) (local.get $commission)))
    (call $credit (i32.const 2) (i32.const 0) (local.get $commission))
    (i32.const 0)))
