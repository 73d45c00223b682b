#!/usr/bin/env bash
# Installs Raftyard in each way that docs/install.md tells, out of an empty directory, and has each result do its main
# job.
#
#   tests/install.sh [rocksdb] [git] [path] [deb] [embed] [client]      all of them when none is named
#
# By hand alone. `rocksdb` is the manual's step that takes a built RocksDB, for the ways behind it; `deb` always
# compiles RocksDB. PROFILE=dev is quicker than the release profile, which `deb` always uses.
# CARGO_FLAGS goes to every cargo call. CARGO_TARGET_DIR keeps what was built.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/..")
profile=${PROFILE:-release}
read -ra flags <<<"${CARGO_FLAGS:-}"
features=$(grep -oP -m 1 '^cargo install .*--features \K\S+' "$repository/README.md")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$work/target}"

# block HEADING LANGUAGE PAGE prints the code of a section of the manual.
block() {
    awk -v heading="$1" -v language="$2" '/^## /{ours = $0 ~ heading} /^```/{code = ours && $0 ~ language; next} code' "$repository/docs/$3"
}

# Three stores take 10,000 keys and give every one of them back.
try_program() {
    grep -qa AWS4-HMAC-SHA256 "$1" || { echo "$1 cannot sign a request to S3"; return 1; }
    "$1" playground --load 10000 --exit --data-dir "$work/data" >"$work/said" 2>&1 || { cat "$work/said"; return 1; }
    grep 'read back 10000 keys' "$work/said"
    rm -r "$work/data"
}

# The step's home is beside what was built, because other flags would build everything again.
try_rocksdb() {
    local step home=$CARGO_TARGET_DIR/home
    step=$(block RocksDB sh install.md)
    mkdir -p "$home"
    HOME=$home eval "$step"
    [ -f "$ROCKSDB_LIB_DIR/librocksdb.so" ]
}

try_path() {
    cargo install --locked --profile "$profile" "${flags[@]}" --no-default-features --features "$features" --path "$repository" --root "$work/path"
    try_program "$work/path/bin/raftyard"
}

# What is committed, that is.
try_git() {
    cargo install --locked --profile "$profile" "${flags[@]}" --no-default-features --features "$features" --git "file://$repository" --root "$work/git"
    try_program "$work/git/bin/raftyard"
}

try_deb() {
    env -u RUSTFLAGS make -C "$repository" deb DEB_DIR="$work" CARGO_FLAGS="${flags[*]}"
    dpkg-deb --extract "$work"/raftyard_*.deb "$work/deb"
    if ldd "$work/deb/usr/bin/raftyard" | grep rocksdb; then
        echo 'a package has RocksDB inside'
        return 1
    fi
    # The check looks at the machine, too, where the packaged directory and ports may be out of reach.
    "$work/deb/usr/bin/raftyard" server --config "$work/deb/etc/raftyard/raftyard.toml" --config-check \
        --data-dir "$work/data" --addr 127.0.0.1:0 --status-addr 127.0.0.1:0
    try_program "$work/deb/usr/bin/raftyard"
}

# The program of the tour, with nothing but what an embedded store needs.
try_embed() {
    cargo new --quiet --name embedder embed
    cd embed
    block 'Embed a cluster' rust tour.md >src/main.rs
    cargo add --quiet --path "$repository" --no-default-features raftyard
    cargo run --profile "$profile" "${flags[@]}" -- new
    [ "$(ls data/embedded)" = $'1\n2\n3' ]
    if cargo tree --edges normal,build | grep -E ' (clap|axum|tonic|indicatif|raftyard-(server|simulator)) '; then
        echo 'an embedded store needs none of these'
        return 1
    fi
    cd ..
}

# The first page of the client, at a server of the program RAFTYARD.
try_client() (
    cargo new --quiet --name client client
    cd client
    local address=127.0.0.1:${PORT:-28160} crate=$repository/components/front/raftyard_db from=$SECONDS
    sed -n '/```no_run/,/```$/{/```/d; s|^//!||; s|\["10.*"\]|["'"$address"'"]|; p}' "$crate/src/lib.rs" >src/main.rs
    cargo add --quiet --path "$crate"
    export CXX=false LIBCLANG_PATH=/none
    cargo build --profile "$profile" "${flags[@]}"
    echo "the build took $((SECONDS - from)) s"
    "${RAFTYARD:-$work/path/bin/raftyard}" server --single --api txn --addr "$address" --status-addr 127.0.0.1:0 \
        --data-dir data >server.log 2>&1 &
    trap 'kill $!; wait' EXIT
    cargo run --quiet --profile "$profile" "${flags[@]}" | grep -x 'Some(12)'
)

# `git` and `path` share one build. With `git` first, that build fails for a file that is not committed.
[ $# -gt 0 ] || set -- rocksdb git path deb embed client
for way in "$@"; do
    echo "== $way"
    "try_$way"
    echo "== $way works"
done
