outrider_test(wal_test THREADS outrider_wal)
target_sources(wal_test PRIVATE virtual_disk.cc)
# The simulations and model tests are CPU-heavy themselves.
outrider_optimised(wal_test)
