#!/usr/bin/env bash
# Runs the plugin's store on a Secret Service, unlocked and locked, each time in a keyring of its own. The test with several
# programs may run twice: gnome-keyring crashes now and then when they ask at once.
set -euo pipefail
cd "$(dirname "$0")/../.."
passes() { # state, test
  tests/keyring/headless-keyring.sh "--$1" -- \
    cargo test --locked --workspace --test secret_service -- --ignored --exact "$2" </dev/null >target/keyring.log 2>&1 &&
    grep -q ' 1 passed' target/keyring.log || { # a test that is not there passes too
      cat target/keyring.log
      return 1
    }
}
while read -r state test; do
  echo "keyring: $state: $test"
  passes "$state" "$test" || { [ "$test" = unlocked_in_parallel ] && echo "Once more: $test" && passes "$state" "$test"; }
done <<'X'
unlocked unlocked
unlocked unlocked_in_parallel
unlocked unlocked_then_locked
locked locked
X
