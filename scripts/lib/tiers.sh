# Runs the tests of a built preset. scripts/test and .ci/ source this file in the top directory.
# shellcheck shell=sh
cores=${OUTRIDER_TEST_JOBS:-$(nproc)}
launcher=
ctest_order=

# OUTRIDER_SEED reproduces the order of the integration tests. Each unit test runs in its own process.
shuffle_tests() {
    ctest_order=--schedule-random
    export OUTRIDER_SEED="${OUTRIDER_SEED:-$(date +%s)}" PYTEST_ADDOPTS="--shuffle ${PYTEST_ADDOPTS:-}"
}

run_ctest() { # PRESET ARGUMENT…
    $launcher scripts/lib/isolate ctest -j "$cores" $ctest_order --no-tests=error -E '^integration$' --preset "$@"
}

run_pytest() { # PRESET ARGUMENT…
    program=$PWD/build/$1/cli/outrider
    shift
    OUTRIDER_BIN=$program $launcher scripts/lib/pytest "$@"
}

# The integration tests run even if unit tests fail, so that one failure does not hide others.
first_tier() (
    reports=$PWD/build/release/Testing
    rm -f "$reports/unit.xml" "$reports/integration.xml"
    unit=0 integration=0
    run_ctest release --output-junit "$reports/unit.xml" || unit=$?
    run_pytest release integration -n auto -m first --junitxml="$reports/integration.xml" || integration=$?
    scripts/lib/summary "$reports/unit.xml" $unit "$reports/integration.xml" $integration
)

# The integration tests spend much of their time waiting, so the simulators run beside them at low priority.
# Tests that use the real clock can be starved of CPU time, so fewer of them run at once.
second_tier() (
    status=0
    run_ctest release -C all -L second -E '^sim_' || status=$?
    log=build/release/simulators.log
    launcher='nice -n 19' run_ctest release -C all -L second -R '^sim_' >$log 2>&1 &
    run_pytest release integration -n $((5 * cores)) -m 'second and not realtime' || status=$?
    run_pytest release integration -n $((2 * cores)) -m 'second and realtime' || status=$?
    wait $! || status=$?
    cat $log
    return $status
)

# Measurements need a quiet machine, so only one test runs at a time.
nightly_tier() (
    status=0
    run_ctest release -C all -L nightly || status=$?
    run_pytest release integration --timeout 1800 -m 'nightly and not image and not whole_cluster' || status=$?
    export OUTRIDER_CLIENT=http2
    run_pytest release integration -n "$cores" -m over_http2 || status=$?
    return $status
)
