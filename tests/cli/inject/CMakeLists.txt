outrider_test(inject_test outrider_inject SECOND *AtScale.*)
