# The first step of build-deb, build-image and build-release: puts the binary in $1, or a new one, into the temporary
# directory $stage, and sets $version and $architecture. It adds the third-party notices, from NOTICES if that is set.
umask 022
binary=${1:-$("$here/build-binary")}
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
chmod 755 "$stage"
tribune=$stage/usr/bin/tribune
install -D "$binary" "$tribune"

is_static() { [[ $(readelf --program-headers "$tribune") != *INTERP* ]]; }

case $(readelf --file-header "$tribune") in
    *AArch64*) arch=aarch64 architecture=arm64 ;;
    *X86-64*) arch=x86_64 architecture=amd64 ;;
    *) arch=$(uname -m) architecture=$(dpkg --print-architecture) ;;
esac
strip=strip emulator=()
if [ "$arch" != "$(uname -m)" ]; then
    is_static || { echo "A binary for another architecture must be static." >&2; exit 1; }
    strip=$arch-linux-gnu-strip emulator=("qemu-$arch")
fi
run() { "${emulator[@]}" "$tribune" "$@"; }

# Backtraces and profiles need the names of functions.
"$strip" --strip-debug --remove-section=.comment "$tribune"
version=${VERSION:-$(run version | sed -n 's/^Tribune v//p')}

if [ -n "${NOTICES:-}" ]; then
    cat "$NOTICES"
elif command -v cargo > /dev/null; then
    ARCH=$arch "$here/build-notices" "$tribune"
else
    echo "Warning: without Cargo or NOTICES, the result lacks the third-party notices. Do not pass it on." >&2
    echo "The notices are missing. server/packaging/build-notices in Tribune's sources prints them."
fi > "$stage/THIRD-PARTY-NOTICES"
