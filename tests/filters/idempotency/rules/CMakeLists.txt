outrider_test(rules_test outrider_rules LONG IdempotencyModel.*)
