# Shared by .ci/run, .ci/nightly and .ci/release. Each of them defines functions named stage_NAME, and then
# calls run_stages.
# shellcheck shell=bash
set -euo pipefail
exec </dev/null

# A test whose tool is missing fails instead of being skipped.
export CI=true
export PYTEST_ADDOPTS=--durations=20
. scripts/lib/tiers.sh

export ASAN_OPTIONS=${ASAN_OPTIONS:-detect_stack_use_after_return=1:strict_string_checks=1:check_initialization_order=1}
export UBSAN_OPTIONS=${UBSAN_OPTIONS:-print_stacktrace=1:halt_on_error=1}
export TSAN_OPTIONS=${TSAN_OPTIONS:-halt_on_error=1:second_deadlock_stack=1:suppressions=$PWD/.ci/tsan.supp}

# Runs a command without address space randomization. The sanitizers of g++ 12 and clang 14 sometimes hang at
# startup with the wider randomization of newer kernels. Builds need this too, because they run the test
# programs to list their tests.
fixed_addresses() {
    if setarch "$(uname -m)" -R true 2>/dev/null; then
        setarch "$(uname -m)" -R "$@"
    else
        "$@"
    fi
}

# build_sanitized PRESET TARGET…: the stage's tests then run with fixed addresses too.
build_sanitized() {
    launcher=fixed_addresses
    fixed_addresses scripts/build "$@"
}

# step COMMAND…: if the command fails, the stage continues and fails at the end, so that one failure does not
# hide later ones.
step() {
    "$@" || {
        echo "ci: FAILED: $*"
        step_status=1
    }
}

# run_stages stop|continue STAGE…: the first argument says what happens after a failed stage.
run_stages() {
    local on_failure=$1 stage began status failed='' summary=''
    shift
    for stage in "$@"; do
        if ! declare -F "stage_$stage" >/dev/null; then
            echo "ci: there is no stage '$stage'; the stages are: $(compgen -A function stage_ | sed 's/^stage_//' | xargs)" >&2
            return 2
        fi
    done
    for stage in "$@"; do
        printf '\n=== %s ===\n' "$stage"
        began=$SECONDS
        # Inside an `if` or before `||`, bash would ignore `set -e` for the whole stage.
        set +e
        (set -e; step_status=0; "stage_$stage"; exit $step_status)
        status=$?
        set -e
        summary+=$(printf '\nci: %-9s %5d s' "$stage" $((SECONDS - began)))
        if [ $status -ne 0 ]; then
            failed+=" $stage"
            [ "$on_failure" = continue ] || break
        fi
    done
    echo "$summary"
    if [ -n "$failed" ]; then
        echo "ci: FAILED in$failed after $SECONDS s"
        return 1
    fi
    echo "ci: passed in $SECONDS s"
}
