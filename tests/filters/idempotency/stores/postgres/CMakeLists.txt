# The name does not end in _test, because a package build runs those programs without a PostgreSQL server.
outrider_test(postgres_model outrider_idempotency SECOND *ForMoreSeeds)
target_sources(postgres_model PRIVATE server.cc)
