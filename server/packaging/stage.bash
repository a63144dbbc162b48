# The first step of build-deb and build-image: puts the binary in $1, or a new one, into the temporary
# directory $stage, and sets $version.
umask 022
binary=${1:-$("$here/build-binary")}
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
chmod 755 "$stage"
tribune=$stage/usr/bin/tribune
install -D "$binary" "$tribune"
# Backtraces and profiles need the names of functions.
strip --strip-debug --remove-section=.comment "$tribune"
version=${VERSION:-$("$tribune" version | sed -n 's/^Tribune v//p')}

is_static() { [[ $(readelf --program-headers "$tribune") != *INTERP* ]]; }
