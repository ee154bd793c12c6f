# Runs the tests of a built preset. scripts/test and .ci/ source this file in the top folder.
# shellcheck shell=sh
cores=${OUTRIDER_TEST_JOBS:-$(nproc)}
launcher=

run_ctest() { # PRESET ARGUMENT…
    $launcher ctest -j "$cores" --no-tests=error -E '^integration$' --preset "$@"
}

run_pytest() { # PRESET ARGUMENT…
    program=$PWD/build/$1/cli/outrider
    shift
    OUTRIDER_BIN=$program $launcher scripts/lib/pytest "$@"
}

first_tier() {
    run_ctest release
    run_pytest release integration -n auto -m first
}

# The integration tests often wait, and the simulators get the CPU time that they leave.
# Tests on the machine's clock can starve, so fewer of them run at once.
second_tier() (
    run_ctest release -C all -L second -E '^sim_'
    log=build/release/simulators.log
    launcher='env --default-signal nice -n 19' run_ctest release -C all -L second -R '^sim_' >$log 2>&1 &
    status=0
    run_pytest release integration -n $((5 * cores)) -m 'second and not realtime' || status=$?
    run_pytest release integration -n $((2 * cores)) -m 'second and realtime' || status=$?
    wait $! || status=$?
    cat $log
    return $status
)

# Figures need a quiet machine, so one test runs at a time.
nightly_tier() {
    run_ctest release -C all -L nightly
    run_pytest release integration --timeout 1800 -m 'nightly and not image and not whole_cluster'
    (export OUTRIDER_CLIENT=http2 && run_pytest release integration -n "$cores" -m over_http2)
}
