# shellcheck shell=bash
# Shared by .ci/run and .ci/nightly: the environment, and steps that clean up their processes.
#
# These scripts must work with macOS's bash 3.2. It has no associative arrays and treats an empty
# array as unset, so write ${list[@]+"${list[@]}"} for one that may be empty.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
exec </dev/null # no step needs input, and reading a terminal would suspend a background step

export PIP_DISABLE_PIP_VERSION_CHECK=1
export PIP_TIMEOUT=60 PIP_RETRIES=10 # a slow or briefly unavailable registry must not fail the run
export PIP_COMPILE=0 # skip precompiling, since most installed modules are never imported
# The caller's environment must not change which tests run.
unset PYTEST_ADDOPTS PYTHONPATH
# Without cached bytecode, every node that a test starts would recompile all its modules.
unset PYTHONDONTWRITEBYTECODE PYTHONPYCACHEPREFIX
export PYTHONHASHSEED=0 # results must not depend on set order

is_new_enough() { "$1" -c 'import sys, venv; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; }

find_python() {
  local candidate
  for candidate in python3.15 python3; do
    if is_new_enough "$candidate"; then
      printf '%s\n' "$candidate"
      return
    fi
  done
  echo 'no Python 3.15 or newer found' >&2
  return 1
}

# pin PYTHON FILE: add FILE to pip's existing constraints for the rest of this shell.
pin() {
  local url own
  url=$("$1" -c 'import pathlib, sys; print(pathlib.Path(sys.argv[1]).resolve().as_uri())' "$2")
  own=${PIP_CONSTRAINT:-}
  if [[ ! $own ]] && "$1" -c 'import pip' 2>/dev/null; then
    own=$("$1" -m pip config list | sed -n "s/^[a-z]*\.constraint='\(.*\)'$/\1/p")
  fi
  export PIP_CONSTRAINT="$own $url" PIP_BUILD_CONSTRAINT="${PIP_BUILD_CONSTRAINT:-} $url"
}

# ---------------------------------------------------------------------- steps

readonly LAST_LINES=12 # lines of a failed step's output that the summary repeats
readonly GRACE_S=60    # time for a step's processes to exit after the step ends or is interrupted
output=$(mktemp -d)
readonly output
exec 3>/dev/null
failed=()
# Each step is a process group, so that it can be stopped as a whole. These arrays hold the names
# and start times of the running steps, indexed by process group id.
names=()
began=()

heading() { printf '\n==== %s\n' "$*"; }

step() { # step NAME COMMAND...: run in the foreground and stream the output
  heading "$1"
  begin 1 "$@"
  finish "$1"
}

beside() { # beside NAME COMMAND...: run in the background; `end_beside NAME` waits and prints
  begin 3 "$@"
}

end_beside() {
  heading "$1"
  finish "$1" cat "$output/$1"
}

begin() { # begin DESCRIPTOR NAME COMMAND...
  set -m
  ("${@:3}" 2>&1 | tee -i "$output/$2" >&"$1") &
  set +m
  local group=$!
  names[group]=$2
  began[group]=$SECONDS
}

finish() { # finish NAME [COMMAND...]: wait for a step, then run COMMAND to print its output
  local name=$1 how=passed group
  for group in "${!names[@]}"; do
    [[ ${names[group]} != "$name" ]] || break
  done
  wait "$group" || how=FAILED
  "${@:2}"
  if ! is_gone "$group"; then
    how=FAILED
    {
      echo 'it left processes behind:'
      # shellcheck disable=SC2009 # pgrep's option for showing arguments differs between systems
      ps -eo pgid=,pid=,args= | grep "^ *$group " || true
    } | tee -a "$output/$name"
    kill -KILL -- "-$group" || true
  fi
  unset "names[$group]"
  echo "---- $name: $how in $((SECONDS - began[group])) s"
  if [[ $how == FAILED ]]; then
    failed+=("$name"$'\n'"$(tail -n "$LAST_LINES" "$output/$name" | cut -c1-300)")
  fi
}

is_gone() { # is_gone GROUP: whether all its processes exit within GRACE_S
  local until=$((SECONDS + GRACE_S))
  while kill -0 -- "-$1" 2>/dev/null; do
    ((SECONDS < until)) || return 1
    sleep 0.1
  done
}

end_all() {
  local each
  for each in "${!names[@]}"; do kill -INT -- "-$each" 2>/dev/null || true; done
  for each in "${!names[@]}"; do is_gone "$each" || kill -KILL -- "-$each" || true; done
  rm -rf "$output"
}
trap end_all EXIT
for signal in HUP INT TERM; do
  # shellcheck disable=SC2064 # $signal must expand now, not when the trap runs
  trap "trap '' HUP INT TERM; echo 'ended by SIG$signal'; exit $((128 + $(kill -l $signal)))" $signal
done

conclude() {
  heading 'result'
  if ((${#failed[@]})); then
    printf 'FAILED: %s\n' "${failed[@]}"
    exit 1
  fi
  echo "all checks passed in $SECONDS s"
}
