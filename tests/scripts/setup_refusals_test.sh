#!/bin/sh
# Tests that scripts/setup reports problems before it changes anything.
set -eu
setup=$1
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
failed=0

expect() { # SENTENCE STATUS PATTERN COMMAND…
    sentence=$1 want=$2 pattern=$3
    shift 3
    status=0
    "$@" >"$dir/out" 2>&1 || status=$?
    if [ $status -eq "$want" ] && grep -q "$pattern" "$dir/out"; then
        echo "ok: $sentence"
    else
        echo "FAILED: $sentence (exit $status, wanted $want with '$pattern')"
        cat "$dir/out"
        failed=1
    fi
}

printf 'ID=fedora\nPRETTY_NAME="Fedora Linux 40"\nVERSION_ID=40\n' >"$dir/fedora"
printf 'ID=debian\nPRETTY_NAME="Debian GNU/Linux 11 (bullseye)"\nVERSION_ID="11"\n' >"$dir/bullseye"

expect "not Debian" 1 "Fedora Linux 40; only Debian and Ubuntu" env OUTRIDER_OS_RELEASE="$dir/fedora" sh "$setup"
expect "Debian too old" 1 "11 (bullseye) is too old" env OUTRIDER_OS_RELEASE="$dir/bullseye" sh "$setup"
expect "no os-release" 1 "no /etc/os-release" env OUTRIDER_OS_RELEASE="$dir/none" sh "$setup"
expect "unknown profile" 2 "usage:" sh "$setup" everything

on_ubuntu() { # VERSION PROFILE
    printf 'ID=ubuntu\nPRETTY_NAME="Ubuntu %s"\nVERSION_ID="%s"\n' "$1" "$1" >"$dir/ubuntu"
    OUTRIDER_OS_RELEASE=$dir/ubuntu sh "$setup" "$2"
}
expect "Ubuntu too old" 1 "Ubuntu 23.10 is too old" on_ubuntu 23.10 supported
expect "the oldest Ubuntu" 0 "^ubuntu$" on_ubuntu 24.04 supported
expect "a later Ubuntu" 0 "^ubuntu$" on_ubuntu 25.10 supported
expect "Ubuntu has only the first tier" 1 "'ci' needs Debian's packages" on_ubuntu 24.04 ci

# A package is missing, and the user has neither root nor sudo. PATH contains only the tools that the script
# needs up to that point.
mkdir "$dir/bin"
for tool in dirname sed head grep cat rm mktemp dpkg dpkg-query apt-get; do
    ln -s "$(command -v "$tool")" "$dir/bin/$tool"
done
rm "$dir/bin/dpkg-query"
printf '#!/bin/sh\nexit 1\n' >"$dir/bin/dpkg-query"
printf '#!/bin/sh\necho 1000\n' >"$dir/bin/id"
chmod +x "$dir/bin/dpkg-query" "$dir/bin/id"
expect "neither root nor sudo" 77 "neither root nor sudo" env PATH="$dir/bin" /bin/sh "$setup"

# Everything from Debian and npm is installed, and only Kubernetes is missing.
rm "$dir/bin/grep"
printf '#!/bin/sh\nexit 0\n' >"$dir/bin/grep"
printf '#!/bin/sh\nshift 3\nprintf "installed %%s\\n" "$@"\n' \
    >"$dir/bin/dpkg-query"
printf '#!/bin/sh\necho 0\n' >"$dir/bin/id"
chmod +x "$dir/bin/grep"
ln -s "$(command -v tail)" "$(command -v install)" "$dir/bin"
printf 'ID=debian\nVERSION_ID="13"\n' >"$dir/trixie"
run_setup() { env PATH="$dir/bin" OUTRIDER_TEST_TOOLS="$dir/tools" OUTRIDER_OS_RELEASE="$dir/trixie" /bin/sh "$setup" "$1"; }

expect "tests go on without micromamba" 0 "no micromamba, so its tests will be skipped" run_setup ci
expect "nightly needs micromamba" 1 "install micromamba, or put these into PATH: .* kubelet" run_setup nightly
printf '#!/bin/sh\nexit 1\n' >"$dir/bin/micromamba"
chmod +x "$dir/bin/micromamba"
expect "tests go on when micromamba fails" 0 "micromamba failed.*skipped" run_setup ci
expect "nightly stops when micromamba fails" 1 "micromamba failed" run_setup nightly
expect "a build needs no Kubernetes" 0 "everything for 'build' is here" run_setup build

# Kubernetes is installed too, and only the model servers are missing.
printf '#!/bin/sh\ncase $* in *models*) exit 1 ;; esac\n' >"$dir/bin/grep"
for program in kube-apiserver kubectl kube-controller-manager kube-scheduler kubelet kube-proxy; do
    ln -s id "$dir/bin/$program"
done
expect "the bench stops when MLflow's installation fails" 1 "micromamba failed" run_setup bench
rm "$dir/bin/micromamba"
expect "the bench goes on without MLflow" 0 "bench/batch will leave it out" run_setup bench
expect "nightly needs the model servers" 1 "MLflow and llama.cpp come from conda-forge" run_setup nightly
expect "tests need no model server" 0 "everything for 'ci' is here" run_setup ci

printf '#!/bin/sh\necho 1000\n' >"$dir/bin/id"
printf '#!/bin/sh\nexit 1\n' >"$dir/bin/grep"
expect "the first tier needs no root, npm or conda-forge" 0 "everything for 'test' is here" run_setup test

exit $failed
