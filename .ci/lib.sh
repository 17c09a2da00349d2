# shellcheck shell=bash
# Shared by the scripts of this folder, which source it in the root of the repository.

export LAST_RELEASE=90a4ac6c

# use_tools PROGRAM...: puts what .ci/setup has installed into the path, and checks for the programs.
use_tools() {
  PATH=$PWD/.tools/bin:$PATH
  for program in "$@"; do
    if [ ! -d .tools/bin ] || ! command -v "$program" >/dev/null; then
      echo "$program is not set up: run .ci/setup, with --full for the full tier" >&2
      exit 1
    fi
  done
}
