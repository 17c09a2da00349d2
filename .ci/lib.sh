# shellcheck shell=bash
# Shared by .ci/run and .ci/test, which source it in the root of the repository.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
logs=$target/logs
mkdir -p "$logs"
# The state for incremental builds would double the size of the target directory.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# Huge pages in the compiler's allocator save page faults, which are costly in a virtual machine.
export MALLOC_CONF=${MALLOC_CONF:-thp:always}

# phase NAME COMMAND...: runs the command and prints how long it took.
phase() {
  local TIMEFORMAT="== $1: %0R s (CPU: %0U s user, %0S s system)"
  time "${@:2}"
}

# in_background LOG COMMAND...: runs the command on the CPU time that the foreground leaves. It gets
# a process group of its own, which ends with the script.
in_background() {
  set -m
  (
    self=$BASHPID
    renice -n 19 -p "$self" >/dev/null
    "${@:2}"
  ) </dev/null >"$1" 2>&1 &
  set +m
}

stop_background() {
  for job in $(jobs -pr); do kill -- "-$job" 2>/dev/null || true; done
}
trap stop_background EXIT

# install_packages PACKAGE...: installs Debian packages as root, and otherwise names them.
install_packages() {
  [ $# -gt 0 ] || return 0
  if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "$@"
  else
    echo "please install: $*" >&2
    return 1
  fi
}
