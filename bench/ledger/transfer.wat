;; A native transfer as a function: checks the funds of account 0, and moves the amount to account 1.
(module
  (import "ledger" "get_balance" (func $get_balance (param i32 i32) (result i64)))
  (import "ledger" "debit" (func $debit (param i32 i32 i64)))
  (import "ledger" "credit" (func $credit (param i32 i32 i64)))

  (func (export "execute") (param $amount i64) (result i32)
    (if (i64.lt_s (call $get_balance (i32.const 0) (i32.const 0)) (local.get $amount))
      (then (return (i32.const 1))))
    (call $debit (i32.const 0) (i32.const 0) (local.get $amount))
    (call $credit (i32.const 1) (i32.const 0) (local.get $amount))
    (i32.const 0)))
