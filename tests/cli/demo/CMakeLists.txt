outrider_test(ledger_test outrider_ledger LONG *AtScale.*)
