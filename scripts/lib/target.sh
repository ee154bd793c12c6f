# The processor that the scripts of a release build for. TARGETARCH chooses it, as in a Dockerfile: amd64 or arm64.
# The default is this machine's. Sourcing this file sets three variables:
#
#   architecture   Debian's name, such as arm64
#   triplet        the prefix of the compiler, such as aarch64-linux-gnu
#   emulator       the program that runs the result, or nothing on the same processor
# shellcheck shell=sh disable=SC2034
architecture=${TARGETARCH:-$(dpkg --print-architecture)}
triplet=$(dpkg-architecture --host-arch "$architecture" --query DEB_HOST_GNU_TYPE 2>/dev/null)
emulator=
[ "$architecture" = "$(dpkg --print-architecture)" ] || emulator=qemu-${triplet%%-*}
